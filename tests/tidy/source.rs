//! The project's Rust files.

use std::cell::LazyCell;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Cargo starts the test in tests/tidy.
static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
    let current = std::env::current_dir().unwrap();
    let root = current.ancestors().find(|folder| folder.join("Cargo.lock").exists());
    root.expect("the test runs within the project").to_owned()
});

pub fn in_project(path: &str) -> PathBuf {
    ROOT.join(path)
}

pub fn read(path: &str) -> String {
    fs::read_to_string(in_project(path)).unwrap()
}

/// One file with its path from the project's root and its syntax tree.
pub struct Source {
    pub path: String,
    pub text: String,
    /// Parsed at its first use, since parsing takes most of the time and many rules read only text.
    pub syntax: LazyCell<syn::File, Box<dyn FnOnce() -> syn::File>>,
}

impl Source {
    pub fn from_text(path: &str, text: &str) -> Self {
        let (name, code) = (path.to_owned(), text.to_owned());
        let parse =
            move || syn::parse_file(&code).unwrap_or_else(|error| panic!("{name}: {error}"));
        Self {
            path: path.to_owned(),
            text: text.to_owned(),
            syntax: LazyCell::new(Box::new(parse)),
        }
    }

    /// Whether this is code that ships, as opposed to tests, benches and tools.
    pub fn is_production(&self) -> bool {
        let is_test = self.path.ends_with("/tests.rs") || self.path.ends_with("/tests/mod.rs");
        self.path.starts_with("src/") && !is_test
    }

    /// The top module in its crate, such as `log`; none outside of `src/`.
    pub fn module(&self) -> Option<&str> {
        let mut names = self.path.strip_prefix("src/")?.split('/');
        let first = names.next()?;
        // Each of these crates is one module.
        match first {
            "server" => return Some("runtime"),
            "bucket" => return Some("bucket"),
            "migration" => return Some("migration"),
            "schemas" => return Some("schemas"),
            "registry" => {
                return Some(
                    names.next().filter(|it| matches!(*it, "api" | "catalog")).unwrap_or(first),
                );
            }
            "security" => return Some("security"),
            "simulator" => return Some("sim"),
            _ => {}
        }
        let is_crate = in_project("src").join(first).join("Cargo.toml").exists();
        Some(if is_crate { names.next()? } else { first }.trim_end_matches(".rs"))
    }

    /// The lines before the file's test module.
    pub fn production_lines(&self) -> impl Iterator<Item = &str> {
        let end = self.text.lines().position(|line| line.starts_with("#[cfg(test)]"));
        self.text.lines().take(end.unwrap_or(usize::MAX))
    }
}

/// Every Rust file of the project, except those that flatc generated.
pub fn all() -> Vec<Source> {
    let mut paths = Vec::new();
    for folder in ["src", "tests", "benches", "perf", "schema", "fuzz"] {
        collect(&in_project(folder), &mut paths);
    }
    paths.sort();
    assert!(paths.len() > 5, "the project's files are found");
    paths.iter().map(|path| Source::from_text(path, &read(path))).collect()
}

fn collect(folder: &Path, paths: &mut Vec<String>) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() {
            if name != "target" && name != "generated" {
                collect(&path, paths);
            }
        } else if name.ends_with(".rs") {
            paths.push(path.strip_prefix(&*ROOT).unwrap().to_string_lossy().into_owned());
        }
    }
}

/// The line on which a piece of syntax starts.
pub fn line(spanned: &impl syn::spanned::Spanned) -> usize {
    spanned.span().start().line
}

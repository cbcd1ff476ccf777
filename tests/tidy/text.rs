//! Names, left-overs and dependencies.

use std::fs;

use syn::visit::{self, Visit};

use crate::source::{Source, in_project, line};

const VAGUE: &[&str] = &["manager", "helper", "util", "utils", "common", "misc"];

struct Names<'a> {
    source: &'a Source,
    findings: Vec<String>,
}

impl Names<'_> {
    fn check(&mut self, ident: &syn::Ident) {
        if words(&ident.to_string()).iter().any(|word| VAGUE.contains(&word.as_str())) {
            self.findings.push(format!("{}:{}: {ident}", self.source.path, line(ident)));
        }
    }
}

/// The lower-case words of a name in any of Rust's cases.
fn words(name: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    for letter in name.chars() {
        if letter == '_' || letter.is_uppercase() {
            words.push(String::new());
        }
        if letter != '_' {
            words.last_mut().unwrap().extend(letter.to_lowercase());
        }
    }
    words
}

impl<'ast> Visit<'ast> for Names<'_> {
    fn visit_item_struct(&mut self, item: &'ast syn::ItemStruct) {
        self.check(&item.ident);
        visit::visit_item_struct(self, item);
    }

    fn visit_item_enum(&mut self, item: &'ast syn::ItemEnum) {
        self.check(&item.ident);
        visit::visit_item_enum(self, item);
    }

    fn visit_item_trait(&mut self, item: &'ast syn::ItemTrait) {
        self.check(&item.ident);
        visit::visit_item_trait(self, item);
    }

    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        self.check(&item.ident);
        visit::visit_item_mod(self, item);
    }

    fn visit_signature(&mut self, signature: &'ast syn::Signature) {
        self.check(&signature.ident);
        visit::visit_signature(self, signature);
    }
}

pub fn vague_names(source: &Source) -> Vec<String> {
    let mut names = Names { source, findings: Vec::new() };
    names.visit_file(&source.syntax);
    let file = source.path.rsplit('/').next().unwrap().trim_end_matches(".rs");
    if words(file).iter().any(|word| VAGUE.contains(&word.as_str())) {
        names.findings.push(source.path.clone());
    }
    names.findings
}

pub fn glob_imports_of_crates(source: &Source) -> Vec<String> {
    let is_glob = |text: &str| {
        let text = text.trim().trim_start_matches("pub ");
        text.starts_with("use millstream_") && text.ends_with("::*;")
    };
    let globs = source.text.lines().enumerate().filter(|(_, text)| is_glob(text));
    globs.map(|(index, text)| format!("{}:{}: {text}", source.path, index + 1)).collect()
}

pub fn files_beside_their_folders(source: &Source) -> Vec<String> {
    let folder = source.path.trim_end_matches(".rs");
    if !in_project(folder).is_dir() {
        return Vec::new();
    }
    vec![format!("{}: move it to {folder}/mod.rs, or to main.rs for a binary", source.path)]
}

pub fn left_overs(source: &Source) -> Vec<String> {
    // Split in halves, so that this file does not match itself.
    let marks = [
        concat!("todo", "!("),
        concat!("unimplemented", "!("),
        concat!("dbg", "!("),
        concat!("FIX", "ME"),
        concat!("TO", "DO"),
        concat!("XX", "X"),
        concat!("#[ig", "nore"),
        concat!("#[allow(dead", "_code)]"),
    ];
    let mut findings = Vec::new();
    for (index, text) in source.text.lines().enumerate() {
        let at = index + 1;
        for mark in marks.iter().filter(|mark| text.contains(**mark)) {
            findings.push(format!("{}:{at}: {mark}", source.path));
        }
        for root in ["root", "home", "work"] {
            if text.contains(&format!("\"/{root}/")) {
                findings.push(format!("{}:{at}: a path of one machine", source.path));
            }
        }
    }
    findings
}

pub fn dependencies_without_reason() -> Vec<String> {
    let mut findings = Vec::new();
    let folders =
        ["", "src", "tests"].into_iter().flat_map(|it| fs::read_dir(in_project(it)).unwrap());
    let manifests =
        folders.map(|it| it.unwrap().path().join("Cargo.toml")).filter(|it| it.exists());
    for path in manifests.chain([in_project("Cargo.toml")]) {
        let (text, path) = (fs::read_to_string(&path).unwrap(), path.display());
        let (mut dependencies, mut reason) = (false, false);
        for text in text.lines() {
            if text.starts_with('[') {
                dependencies = text.ends_with("dependencies]");
            } else if text.starts_with('#') {
                reason = true;
            } else if text.is_empty() {
                reason = false;
            } else if dependencies && text.contains('=') {
                // An inherited dependency has its reason in the workspace's table.
                if !reason
                    && !text.ends_with(".workspace = true")
                    && !text.starts_with("millstream")
                {
                    findings.push(format!("{path}: {text}"));
                }
                reason = false;
            }
        }
    }
    findings
}

pub fn rust_examples(source: &Source) -> Vec<String> {
    let lines = source.text.lines().map(str::trim);
    let fences = lines.filter_map(|it| it.strip_prefix("/// ```").or(it.strip_prefix("//! ```")));
    let examples = fences.step_by(2).filter(|language| *language != "text");
    examples
        .map(|_| format!("{}: nothing runs this example; make it a test", source.path))
        .collect()
}

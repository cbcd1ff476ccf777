//! A printed cure can delete records, so `cures.txt` names the test that follows each one.

use std::collections::BTreeSet;
use std::fs;

use proc_macro2::{TokenStream, TokenTree};

use crate::source::{Source, in_project};

/// A text with one of these asks for a command, a change of files, or a start of Kafka.
const ACTIONS: [&str; 14] = [
    "`",
    " run {",
    " delete ",
    " remove ",
    " move ",
    " put ",
    " restore ",
    " rename ",
    " replace ",
    " copy it",
    " empty it",
    " format it",
    " start Kafka",
    " let Kafka",
];
/// The heading that names no test.
const WITHOUT_TEST: &str = "no change";

fn collect_texts(tokens: TokenStream, texts: &mut BTreeSet<String>) {
    for token in tokens {
        match token {
            TokenTree::Group(group) => collect_texts(group.stream(), texts),
            TokenTree::Literal(literal) => {
                if let syn::Lit::Str(text) = syn::Lit::new(literal) {
                    texts.insert(text.value().replace('\n', "\\n"));
                }
            }
            _ => {}
        }
    }
}

/// The texts with an action, of all files that know the obstacles of a migration.
pub fn printed(sources: &[Source]) -> BTreeSet<String> {
    let mut texts = BTreeSet::new();
    let signs = ["ObstacleKind", "Obstacle::directory", "Objections"];
    let is_concerned = |it: &&Source| signs.iter().any(|sign| it.text.contains(sign));
    let is_shipped = |it: &&Source| it.is_production() && it.module() != Some("sim");
    for source in sources.iter().filter(is_concerned).filter(is_shipped) {
        let end = source.text.find("\n#[cfg(test)]\nmod tests {").unwrap_or(source.text.len());
        let code = source.text[..end].lines().filter(|it| !it.trim_start().starts_with("//"));
        collect_texts(Vec::from_iter(code).join("\n").parse().unwrap(), &mut texts);
    }
    texts.retain(|text| ACTIONS.iter().any(|action| format!(" {text}").contains(action)));
    texts
}

fn is_test(heading: &str) -> bool {
    let (path, name) = heading.split_once(' ').unwrap_or_default();
    let text = fs::read_to_string(in_project("tests").join(path)).unwrap_or_default();
    ["#[test]\nfn", ")\ndef"].iter().any(|start| text.contains(&format!("{start} {name}(")))
}

pub fn faults(mut printed: BTreeSet<String>, table: &str) -> Vec<String> {
    let (mut faults, mut heading) = (Vec::new(), "");
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some(text) = line.strip_prefix("  ") else {
            heading = line;
            continue;
        };
        if heading != WITHOUT_TEST && !is_test(heading) {
            faults.push(format!("no such test: {heading}"));
        }
        if !printed.remove(text) {
            faults.push(format!("no longer printed: {text}"));
        }
    }
    faults.extend(printed.iter().map(|text| format!("no test follows: {text}")));
    faults
}

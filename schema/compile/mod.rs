//! Compiles the definitions in `schema/kafka/` to Rust: lexer, parser, checks, code generation.

// Used only by the build script and by tests, neither of which exports anything.
#![allow(unreachable_pub)]

mod check;
mod condition;
mod conflicts;
mod decode;
mod emit;
mod encode;
mod fault;
mod lexer;
mod measure;
mod names;
mod parser;
mod syntax;
mod tables;
mod text;
pub mod tree;
pub mod versions;

pub use conflicts::conflicts;
pub use fault::Fault;
use tree::Module;

/// Reads and checks one file of definitions.
pub fn read(path: &str, text: &str) -> Result<Module, Fault> {
    check::check(&parser::parse(path, text)?)
}

/// Generates the Rust source of all messages.
pub fn messages(modules: &[Module]) -> String {
    let mut text: String = modules.iter().map(emit::module).collect();
    text.push_str(&tables::catalogue(modules));
    text
}

/// Generates the Rust source of the `ApiKey` enum.
pub fn api_keys(modules: &[Module]) -> String {
    tables::api_keys(modules)
}

//! Checks that names and numbers are unique, within and across files.

use std::collections::{BTreeMap, BTreeSet};

use super::fault::Fault;
use super::tree::{Message, Module, Role};

/// Reports definitions that reuse the name, API key or record type of another.
pub fn conflicts(modules: &[Module]) -> Vec<Fault> {
    let mut faults = Vec::new();
    let (mut names, mut numbers) = (BTreeSet::new(), BTreeMap::new());
    for module in modules {
        for message in module.messages.iter().filter(|message| introduces(message)) {
            let fault = |text: String| Fault::new(&module.path, message.line, text);
            if !names.insert(&message.struct_name) {
                let name = &message.struct_name;
                faults.push(fault(format!("`{name}` is defined elsewhere too")));
            }
            let Some(number) = message.number else { continue };
            // Record types are unique only within a topic, and each topic is one file.
            let (word, space) = match message.role {
                Role::Request => ("key", ""),
                _ => ("type", module.name.as_str()),
            };
            if let Some(other) = numbers.insert((space, word, number), &message.definition) {
                faults.push(fault(format!("{word} {number} is also that of {other}")));
            }
        }
    }
    faults
}

/// False for responses and values, so that each API or record is checked once.
fn introduces(message: &Message) -> bool {
    !matches!(message.role, Role::Response | Role::Value)
}

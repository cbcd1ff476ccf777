//! Generates the tables that span all definitions: the API keys and the list of messages.

use super::text::{doc, line};
use super::tree::{Message, Module, Role};

/// The first key of our own APIs. Confluent's begin at 10000.
const OWN_KEY_MIN: i16 = 19_000;

/// Generates the `ApiKey` enum and the `APIS` table, ordered by key.
pub fn api_keys(modules: &[Module]) -> String {
    let mut apis: Vec<&Message> = modules
        .iter()
        .flat_map(|module| &module.messages)
        .filter(|message| message.role == Role::Request)
        .collect();
    apis.sort_by_key(|api| api.number);
    let mut text = String::new();
    line!(text, "/// An API that is defined here.");
    line!(text, "#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]");
    line!(text, "#[repr(u8)]");
    line!(text, "pub enum ApiKey {{");
    for api in &apis {
        doc(&mut text, &api.doc);
        line!(text, "{},", api.definition);
    }
    line!(text, "}}");
    line!(text, "const OWN_KEY_MIN: i16 = {OWN_KEY_MIN};");
    line!(text, "static APIS: [Api; {}] = [", apis.len());
    for api in &apis {
        let (name, versions) = (&api.definition, api.context.versions);
        let key = api.number.unwrap_or_default();
        line!(text, "Api {{ api: ApiKey::{name}, key: {key}, name: \"{name}\",");
        line!(text, "versions: {}..={},", versions.first, versions.last);
        line!(text, "flexible_from: {:?} }},", api.context.flexible_from);
    }
    line!(text, "];");
    text
}

/// Generates the list of Kafka's messages, as a constant so that it is compiled only where it is used.
pub fn catalogue(modules: &[Module]) -> String {
    let mut text = String::new();
    line!(text, "/// Every message of Kafka's, for tools and tests that treat them alike.");
    line!(text, "pub const MESSAGES: &[MessageInfo] = &[");
    for module in modules {
        for message in module.messages.iter().filter(|it| it.number < Some(OWN_KEY_MIN)) {
            line!(text, "info!({}::{}),", module.name, message.struct_name);
        }
    }
    line!(text, "];");
    text
}

//! A schema's `metadata` and `ruleSet`, which are stored unchanged and count for its identity.

use std::sync::Arc;

use serde_json::{Map, Value, json};

const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];
const RULE_FIELDS: [&str; 11] = [
    "name",
    "doc",
    "kind",
    "mode",
    "type",
    "tags",
    "params",
    "expr",
    "onSuccess",
    "onFailure",
    "disabled",
];

#[derive(PartialEq, Debug)]
pub(crate) struct SchemaAnnotations {
    pub(crate) metadata: Option<Value>,
    pub(crate) rule_set: Option<Value>,
    /// The bytes that the GUID covers. They have no delimiters, so they do not tell all apart.
    pub(super) hashed: Vec<u8>,
    /// Equal for all ways in which clients spell the same metadata and rules.
    pub(super) meaning: String,
}

fn append_texts(value: &Value, bytes: &mut Vec<u8>) {
    match value {
        Value::Null | Value::Bool(false) => {}
        Value::Bool(true) => bytes.push(1),
        Value::Number(number) => bytes.extend(number.to_string().bytes()),
        Value::String(text) => bytes.extend(text.bytes()),
        Value::Array(set) => {
            let mut sorted = Vec::from_iter(set);
            sorted.sort_by_key(|it| it.as_str());
            sorted.into_iter().for_each(|it| append_texts(it, bytes));
        }
        Value::Object(members) => {
            for (key, value) in members {
                bytes.extend(key.bytes());
                append_texts(value, bytes);
            }
        }
    }
}

/// Drops the members that have their default, and sorts sets of strings.
fn pruned(value: &Value) -> Value {
    match value {
        Value::Bool(false) => Value::Null,
        Value::Array(items) => {
            let mut items = Vec::from_iter(items.iter().map(pruned));
            items.sort_by(|one, other| one.as_str().cmp(&other.as_str()));
            Some(items).filter(|it| !it.is_empty()).into()
        }
        Value::Object(members) => {
            let members = members.iter().map(|(key, it)| (key.clone(), pruned(it)));
            Some(Map::from_iter(members.filter(|it| !it.1.is_null())))
                .filter(|it| !it.is_empty())
                .into()
        }
        other => other.clone(),
    }
}

impl SchemaAnnotations {
    pub(crate) fn new(metadata: Option<Value>, rule_set: Option<Value>) -> Option<Arc<Self>> {
        metadata.as_ref().or(rule_set.as_ref())?;
        let (both, mut hashed) = (json!({ "metadata": metadata, "rules": rule_set }), Vec::new());
        for part in ["tags", "properties", "sensitive"] {
            append_texts(&both["metadata"][part], &mut hashed);
        }
        for rule in RULE_LISTS.iter().filter_map(|it| both["rules"][it].as_array()).flatten() {
            RULE_FIELDS.iter().for_each(|it| append_texts(&rule[it], &mut hashed));
        }
        append_texts(&both["rules"]["enableAt"], &mut hashed);
        Some(Arc::new(Self { metadata, rule_set, hashed, meaning: pruned(&both).to_string() }))
    }

    pub(crate) fn are_objects(&self) -> bool {
        self.metadata.iter().chain(&self.rule_set).all(Value::is_object)
    }

    /// Fills in the parts that a new version lacks, if this one has rules. Otherwise a producer
    /// that registers its plain schema would turn off a rule such as encryption.
    pub(crate) fn inherited_by(&self, new: Option<&Self>) -> Option<Arc<Self>> {
        self.rule_set.as_ref().filter(|it| !pruned(it).is_null())?;
        let part = |of: fn(&Self) -> Option<Value>| new.and_then(of).or_else(|| of(self));
        Self::new(part(|it| it.metadata.clone()), part(|it| it.rule_set.clone()))
    }
}

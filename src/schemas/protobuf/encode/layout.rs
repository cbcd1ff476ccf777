//! What the writer needs to know about messages and their fields, collected once for all records.
//!
//! Each property of a field costs prost-reflect a walk through the file's descriptor, and each name
//! a hash. For a small record, that would take longer than to read its JSON.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use prost::encoding::WireType;
use prost_reflect::prost_types::field_descriptor_proto::Label;
use prost_reflect::{Kind, MessageDescriptor};
use serde::de::Error;

use super::scalars::NULL_VALUE;
use crate::protobuf::decode::{has_own_json, standard_name};

/// A field or an extension.
pub(super) struct TargetField {
    pub(super) number: u32,
    pub(super) kind: Kind,
    pub(super) wire_type: WireType,
    /// The index in [`PoolLayouts::messages`], if the kind is a message.
    pub(super) message: Option<usize>,
    pub(super) is_list: bool,
    pub(super) is_map: bool,
    pub(super) is_group: bool,
    pub(super) is_packed: bool,
    /// Whether a zero is written.
    pub(super) has_presence: bool,
    /// For any other field, `null` means that it is absent.
    pub(super) stores_null: bool,
    /// The index of the field's oneof.
    pub(super) oneof: Option<i32>,
}

fn has_null(kind: &Kind) -> bool {
    match kind {
        Kind::Message(message) => standard_name(message) == "Value",
        Kind::Enum(symbols) => symbols.full_name() == NULL_VALUE,
        _ => false,
    }
}

pub(super) struct MessageLayout {
    pub(super) descriptor: MessageDescriptor,
    pub(super) has_own_json: bool,
    /// The numbers of the required fields.
    pub(super) required: Vec<u32>,
    /// The declared fields, then the extensions.
    fields: Vec<TargetField>,
    /// Each key of the JSON with its index in `fields`. Sorted by length first, so that a search
    /// compares few texts.
    keys: Vec<(String, usize)>,
}

impl MessageLayout {
    fn new(descriptor: MessageDescriptor, indexes: &BTreeMap<String, usize>) -> Self {
        macro_rules! target {
            ($field:ident) => {
                TargetField {
                    number: $field.number(),
                    kind: $field.kind(),
                    wire_type: $field.kind().wire_type(),
                    message: $field.kind().as_message().map(|it| indexes[it.full_name()]),
                    is_list: $field.is_list(),
                    is_map: $field.is_map(),
                    is_group: $field.is_group(),
                    is_packed: $field.is_packed(),
                    has_presence: $field.supports_presence(),
                    stores_null: !$field.is_list() && has_null(&$field.kind()),
                    oneof: $field.field_descriptor_proto().oneof_index,
                }
            };
        }
        let (mut fields, mut keys) = (Vec::new(), BTreeMap::new());
        for field in descriptor.fields() {
            // One field's JSON name takes precedence over the declared name of another.
            keys.entry(field.name().to_owned()).or_insert(fields.len());
            keys.insert(field.json_name().to_owned(), fields.len());
            fields.push(target!(field));
        }
        for extension in descriptor.extensions() {
            keys.entry(extension.json_name().to_owned()).or_insert(fields.len());
            fields.push(target!(extension));
        }
        let mut keys = Vec::from_iter(keys);
        keys.sort_by_key(|(key, _)| key.len());
        let declared = descriptor.descriptor_proto().field.iter();
        let required = declared.filter(|field| field.label == Some(Label::Required as i32));
        let required = required.map(|field| field.number().cast_unsigned()).collect();
        Self { has_own_json: has_own_json(&descriptor), descriptor, required, fields, keys }
    }

    pub(super) fn named(&self, key: &str) -> Option<&TargetField> {
        let order = |known: &str| known.len().cmp(&key.len()).then_with(|| known.cmp(key));
        let at = self.keys.binary_search_by(|(known, _)| order(known)).ok()?;
        Some(&self.fields[self.keys[at].1])
    }

    pub(super) fn numbered<E: Error>(&self, number: u32) -> Result<&TargetField, E> {
        let missing = || format!("{} has no field {number}", self.descriptor.full_name());
        self.fields.iter().find(|field| field.number == number).ok_or_else(|| E::custom(missing()))
    }

    /// The declared name of a field, or the number of an extension.
    pub(super) fn name_of(&self, number: u32) -> String {
        let field = self.descriptor.get_field(number);
        field.map_or_else(|| number.to_string(), |field| field.name().to_owned())
    }
}

/// The layouts of a message, which is the first, and of all messages of its pool that it can contain.
pub(super) struct PoolLayouts {
    pub(super) messages: Vec<MessageLayout>,
    /// By full name.
    indexes: BTreeMap<String, usize>,
}

impl PoolLayouts {
    pub(super) fn new(root: &MessageDescriptor) -> Self {
        let (mut found, mut indexes, mut waiting) =
            (Vec::new(), BTreeMap::new(), vec![root.clone()]);
        while let Some(message) = waiting.pop() {
            let Entry::Vacant(index) = indexes.entry(message.full_name().to_owned()) else {
                continue;
            };
            index.insert(found.len());
            let kinds = message.fields().map(|it| it.kind());
            let kinds = kinds.chain(message.extensions().map(|it| it.kind()));
            waiting.extend(kinds.filter_map(|kind| kind.as_message().cloned()));
            if standard_name(&message) == "Any" {
                waiting.extend(message.parent_pool().all_messages());
            }
            found.push(message);
        }
        let messages = found.into_iter().map(|it| MessageLayout::new(it, &indexes)).collect();
        Self { messages, indexes }
    }

    pub(super) fn find(&self, message: &MessageDescriptor) -> Option<&MessageLayout> {
        let index = self.indexes.get(message.full_name())?;
        Some(&self.messages[*index]).filter(|layout| layout.descriptor == *message)
    }
}

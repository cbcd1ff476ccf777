//! Converts JSON to a record: the message's indexes, then its data. A value is stored as it is
//! given, or refused.

mod layout;
mod scalars;
mod standard;
mod writer;

use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{FileDescriptor, Kind, MessageDescriptor};

use self::layout::PoolLayouts;
use self::writer::MessageWriter;
use super::compatibility::all_messages;
use super::{displayable, too_deep, wire};
use crate::DEPTH_MAX;

/// Encodes the records of one message.
pub(crate) struct MessageEncoder(PoolLayouts);

impl MessageEncoder {
    pub(super) fn new(file: &FileDescriptor, name: Option<&str>) -> Result<Self, String> {
        find_message(file, name).map(|message| Self(PoolLayouts::new(&message)))
    }

    pub(crate) fn encode(&self, json: &str) -> Result<Vec<u8>, String> {
        encode(&self.0, json).map_err(displayable)
    }
}

fn encode(layouts: &PoolLayouts, json: &str) -> Result<Vec<u8>, String> {
    let message = &layouts.messages[0];
    let descriptor = &message.descriptor;
    let mut writer = MessageWriter::new(layouts, Vec::with_capacity(json.len()));
    put_indexes(descriptor, &mut writer.out);
    let mut reader = serde_json::Deserializer::from_str(json);
    let Err(error) = writer.message(message, &mut reader).and_then(|()| reader.end()) else {
        return Ok(writer.out);
    };
    if !error.is_data() {
        return Err(format!("invalid JSON: {error}"));
    }
    // The line and the column can be those within a part of the text, so the path replaces them.
    let position = format!(" at line {} column {}", error.line(), error.column());
    let problem = error.to_string();
    let problem = problem.strip_suffix(&position).unwrap_or(&problem);
    Err(match writer.path.strip_prefix('.').unwrap_or(&writer.path) {
        "" => format!("message {}: {problem}", descriptor.full_name()),
        path => format!("message {}, field '{path:.500}': {problem}", descriptor.full_name()),
    })
}

fn put_indexes(descriptor: &MessageDescriptor, record: &mut Vec<u8>) {
    // A descriptor's path alternates field numbers of descriptor.proto with indexes.
    let indexes = descriptor.path().iter().skip(1).step_by(2).map(|it| *it as u64);
    if indexes.clone().eq([0]) {
        return record.push(0);
    }
    for number in [indexes.len() as u64].into_iter().chain(indexes) {
        encode_varint(number << 1, record);
    }
}

/// Accepts a full name, a name within the package, or an unambiguous end of a name.
fn find_message(file: &FileDescriptor, name: Option<&str>) -> Result<MessageDescriptor, String> {
    let Some(name) = name.map(|it| it.trim_start_matches('.')) else {
        return file.messages().next().ok_or_else(|| super::NO_MESSAGE.to_owned());
    };
    let suffix = format!(".{name}");
    let named = |name: &str| {
        let found = file.parent_pool().get_message_by_name(name);
        found.filter(|it| it.parent_file() == *file && !it.is_map_entry())
    };
    if let Some(found) = named(name).or_else(|| named(&[file.package_name(), &suffix].concat())) {
        return Ok(found);
    }
    let mut all = all_messages(std::slice::from_ref(file));
    all.retain(|_, it| !it.is_map_entry());
    let mut similar = all.values().filter(|it| it.full_name().ends_with(&suffix));
    let found = similar.next().filter(|_| similar.next().is_none());
    found.cloned().ok_or_else(|| {
        let names: Vec<_> = all.into_keys().collect();
        format!("{name:?} does not name one message of the schema, which has {}", names.join(", "))
    })
}

/// Sorts the entries of maps, which the library writes in a random order: equal options of schemas
/// must have equal bytes.
pub(super) fn canonical(
    message: &MessageDescriptor,
    mut data: &[u8],
    depth: usize,
) -> Result<Vec<u8>, String> {
    if depth >= DEPTH_MAX {
        return Err(too_deep());
    }
    let mut parts = Vec::new();
    while !data.is_empty() {
        let field = wire::take_field(&mut data)?;
        let kind = (message.get_field(field.number).map(|it| it.kind()))
            .or_else(|| message.get_extension(field.number).map(|it| it.kind()));
        let Some(Kind::Message(inner)) = kind else {
            parts.push((field.number, false, field.whole.to_vec()));
            continue;
        };
        let body = canonical(&inner, field.value, depth + 1)?;
        let mut bytes = Vec::new();
        if field.wire_type == WireType::StartGroup {
            encode_key(field.number, WireType::StartGroup, &mut bytes);
            bytes.extend(body);
            encode_key(field.number, WireType::EndGroup, &mut bytes);
        } else {
            prost::encoding::bytes::encode(field.number, &body, &mut bytes);
        }
        parts.push((field.number, inner.is_map_entry(), bytes));
    }
    parts.chunk_by_mut(|last, next| last.0 == next.0 && next.1).for_each(<[_]>::sort);
    Ok(parts.into_iter().flat_map(|it| it.2).collect())
}

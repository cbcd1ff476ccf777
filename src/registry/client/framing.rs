//! Finds the schema's id or GUID in a record: in a header, or else before the data.

use core::fmt;
use std::borrow::Cow;

use crate::record::Record;
use crate::schemas::SchemaType;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecordPart {
    Key,
    Value,
}

impl RecordPart {
    pub const BOTH: [Self; 2] = [Self::Key, Self::Value];

    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SchemaLabel {
    Id(i32),
    Guid([u8; 16]),
}

impl fmt::Display for SchemaLabel {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(out, "{id}"),
            Self::Guid(bytes) => bytes.iter().enumerate().try_for_each(|(at, byte)| {
                write!(out, "{}{byte:02x}", if matches!(at, 4 | 6 | 8 | 10) { "-" } else { "" })
            }),
        }
    }
}

/// A key or value that names its schema.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FramedData<'a> {
    pub label: SchemaLabel,
    /// The rest of the header that has the label, which holds Protobuf's message indexes.
    indexes: Option<&'a [u8]>,
    data: &'a [u8],
}

/// Ids are positive. That tells small binary numbers, which are common keys, from ids.
fn split_id(bytes: &[u8]) -> Option<(SchemaLabel, &[u8])> {
    let (id, rest) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    let id = i32::from_be_bytes(*id);
    (id > 0).then_some((SchemaLabel::Id(id), rest))
}

fn split_guid(bytes: &[u8]) -> Option<(SchemaLabel, &[u8])> {
    let (guid, rest) = bytes.strip_prefix(&[1])?.split_first_chunk()?;
    Some((SchemaLabel::Guid(*guid), rest))
}

impl<'a> FramedData<'a> {
    /// Returns `None` if the part is null or names no schema, and an error for a malformed header.
    pub fn of(record: &Record<'a>, part: RecordPart) -> Option<Result<Self, String>> {
        let (name, data) = match part {
            RecordPart::Key => ("__key_schema_id", record.key?),
            RecordPart::Value => ("__value_schema_id", record.value?),
        };
        let header = record.headers.iter().filter(|it| it.key == name.as_bytes()).last();
        match header.and_then(|it| it.value) {
            Some(header) => Some(
                Self::with_header(header, data)
                    .ok_or_else(|| format!("the header {name} has no schema id or GUID")),
            ),
            None => split_id(data).map(|(label, data)| Ok(Self { label, indexes: None, data })),
        }
    }

    fn with_header(header: &'a [u8], data: &'a [u8]) -> Option<Self> {
        let (label, indexes) = split_guid(header).or_else(|| split_id(header))?;
        Some(Self { label, indexes: Some(indexes), data })
    }

    /// The bytes that a schema of this type decodes.
    pub fn payload(&self, kind: SchemaType) -> Cow<'a, [u8]> {
        match self.indexes.filter(|_| kind == SchemaType::Protobuf) {
            None => self.data.into(),
            // A zero stands for the first message.
            Some([]) => [&[0], self.data].concat().into(),
            Some(indexes) => [indexes, self.data].concat().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_indexes_in_a_header_precede_the_data() {
        let header = [&[1][..], &[0xab; 16], &[2, 2]].concat();
        let framed = FramedData::with_header(&header, b"x").unwrap();
        assert_eq!(framed.label.to_string(), "abababab-abab-abab-abab-abababababab");
        assert_eq!(*framed.payload(SchemaType::Protobuf), *b"\x02\x02x");
        assert_eq!(*framed.payload(SchemaType::Avro), *b"x");
        assert_eq!(FramedData::with_header(&header[..16], b"x"), None);
        assert_eq!(split_id(&7_i64.to_be_bytes()), None);
    }
}

//! Writes Protobuf's binary encoding while `serde_json` reads the text, without a tree in between.
//!
//! The conversion of prost-reflect changes values: it reads numbers through `f64`, cuts times to
//! nanoseconds, and keeps the last of two equal keys. It also builds a map for each message.
//!
//! Equal keys of records must have equal bytes. Each field and each entry of a map is therefore
//! noted as a `WrittenPart`, and the parts are sorted when their object ends.

use core::fmt;
use core::ops::Range;
use std::borrow::Cow;

use prost::encoding::WireType;
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::layout::{MessageLayout, PoolLayouts, TargetField};
use super::scalars::{put_key, put_map_key, put_scalar, put_varint};
use crate::DEPTH_MAX;
use crate::protobuf::too_deep;

/// A field of a message or an entry of a map, as ranges of the output.
struct WrittenPart {
    number: u32,
    /// Empty for a field that is `null` or an omitted zero.
    bytes: Range<usize>,
    /// The key of a map's entry.
    key: Range<usize>,
}

pub(super) struct MessageWriter<'l> {
    pub(super) layouts: &'l PoolLayouts,
    pub(super) out: Vec<u8>,
    /// The place of an error, such as `.lines[2].price`. It grows as the error is passed up.
    pub(super) path: String,
    /// The parts of all open objects, those of the innermost one last.
    parts: Vec<WrittenPart>,
    /// The open messages, counted as the decoder does.
    pub(super) depth: usize,
}

impl<'l> MessageWriter<'l> {
    pub(super) fn new(layouts: &'l PoolLayouts, out: Vec<u8>) -> Self {
        Self { layouts, out, path: String::new(), parts: Vec::with_capacity(16), depth: 0 }
    }

    /// The field's type, if that is a message.
    fn message_of(&self, field: &TargetField) -> Option<&'l MessageLayout> {
        field.message.map(|index| &self.layouts.messages[index])
    }

    pub(super) fn message<'de, D: Deserializer<'de>>(
        &mut self,
        message: &MessageLayout,
        input: D,
    ) -> Result<(), D::Error> {
        self.nested(|writer| {
            if !message.has_own_json {
                return writer.fields(message, input, None);
            }
            let json = <&RawValue>::deserialize(input)?;
            writer.standard_message(message, json).map_err(Error::custom)
        })
    }

    /// Reads an object with the message's fields, and possibly with the key `ignored`.
    pub(super) fn fields<'de, D: Deserializer<'de>>(
        &mut self,
        message: &MessageLayout,
        input: D,
        ignored: Option<&str>,
    ) -> Result<(), D::Error> {
        input.deserialize_map(FieldsVisitor { writer: self, message, ignored })
    }

    pub(super) fn nested<E: Error>(
        &mut self,
        inside: impl FnOnce(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.depth >= DEPTH_MAX {
            return Err(E::custom(too_deep()));
        }
        self.depth += 1;
        inside(self)?;
        self.depth -= 1;
        Ok(())
    }

    pub(super) fn field<'de, D: Deserializer<'de>>(
        &mut self,
        field: &TargetField,
        input: D,
    ) -> Result<(), D::Error> {
        match self.message_of(field) {
            Some(entry) if field.is_map => {
                input.deserialize_map(EntriesVisitor { writer: self, number: field.number, entry })
            }
            _ if field.is_list => input.deserialize_seq(ItemsVisitor { writer: self, field }),
            _ => {
                let start = self.out.len();
                let value_start = self.element(field, input)?;
                if !field.has_presence && self.out[value_start..].iter().all(|it| *it == 0) {
                    self.out.truncate(start);
                }
                Ok(())
            }
        }
    }

    /// Writes one value, with its key unless it is packed. Returns the position after the key.
    fn element<'de, D: Deserializer<'de>>(
        &mut self,
        field: &TargetField,
        input: D,
    ) -> Result<usize, D::Error> {
        if field.is_group {
            put_key(field.number, WireType::StartGroup, &mut self.out);
        } else if !field.is_packed {
            put_key(field.number, field.wire_type, &mut self.out);
        }
        let start = self.out.len();
        match self.message_of(field) {
            Some(message) if field.is_group => {
                self.message(message, input)?;
                put_key(field.number, WireType::EndGroup, &mut self.out);
            }
            Some(message) => self.with_length(|writer| writer.message(message, input))?,
            None => {
                let json = <&RawValue>::deserialize(input)?.get();
                put_scalar(&field.kind, json, &mut self.out).map_err(Error::custom)?;
            }
        }
        Ok(start)
    }

    /// Most lengths take one byte, so only a longer one moves what `inside` wrote.
    fn with_length<E>(&mut self, inside: impl FnOnce(&mut Self) -> Result<(), E>) -> Result<(), E> {
        let start = self.out.len();
        self.out.push(0);
        inside(self)?;
        let length = self.out.len() - start - 1;
        if length < 0x80 {
            self.out[start] = length as u8;
        } else {
            let mut prefix = Vec::new();
            put_varint(length as u64, &mut prefix);
            self.out.splice(start..=start, prefix);
        }
        Ok(())
    }

    /// Writes a field of bytes, unless `inside` writes none.
    pub(super) fn unless_empty<E>(
        &mut self,
        number: u32,
        inside: impl FnOnce(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        let start = self.out.len();
        put_key(number, WireType::LengthDelimited, &mut self.out);
        let empty_end = self.out.len() + 1;
        self.with_length(inside)?;
        if self.out.len() == empty_end {
            self.out.truncate(start);
        }
        Ok(())
    }

    fn in_field<E>(&mut self, key: &str, error: E) -> E {
        self.path.insert_str(0, &format!(".{key:.100}"));
        error
    }

    /// Ends an object: its parts from `first` on, which begin at `start`, get their sorted places.
    fn arrange(&mut self, first: usize, start: usize) {
        let parts = &self.parts[first..];
        if !parts.is_sorted_by_key(|it| it.bytes.start) {
            let end = self.out.len();
            parts.iter().for_each(|it| self.out.extend_from_within(it.bytes.clone()));
            assert_eq!(self.out.len() - end, end - start, "the parts cover the object");
            self.out.drain(start..end);
        }
        self.parts.truncate(first);
    }
}

/// Borrows a key that has no escapes.
#[derive(Deserialize)]
struct ObjectKey<'a>(#[serde(borrow)] Cow<'a, str>);

struct FieldsVisitor<'a, 'l> {
    writer: &'a mut MessageWriter<'l>,
    message: &'a MessageLayout,
    ignored: Option<&'a str>,
}

impl<'de> Visitor<'de> for FieldsVisitor<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "an object for {}", self.message.descriptor.full_name())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let Self { writer, message, ignored } = self;
        let (first, start, mut oneofs) = (writer.parts.len(), writer.out.len(), Vec::new());
        while let Some(ObjectKey(key)) = members.next_key()? {
            if ignored == Some(&key) {
                members.next_value::<&RawValue>()?;
                continue;
            }
            let Some(field) = message.named(&key) else {
                return Err(writer.in_field(&key, Error::custom("the schema has no such field")));
            };
            let field_start = writer.out.len();
            let written = members.next_value_seed(FieldSeed { writer, field });
            written.map_err(|error| writer.in_field(&key, error))?;
            let bytes = field_start..writer.out.len();
            oneofs.extend(field.oneof.filter(|_| !bytes.is_empty()));
            writer.parts.push(WrittenPart { number: field.number, bytes, key: 0..0 });
        }
        let parts = &mut writer.parts[first..];
        parts.sort_unstable_by_key(|it| it.number);
        oneofs.sort_unstable();
        check_fields(message, parts, &oneofs).map_err(Error::custom)?;
        writer.arrange(first, start);
        Ok(())
    }
}

/// Both lists are sorted.
fn check_fields(
    message: &MessageLayout,
    parts: &[WrittenPart],
    oneofs: &[i32],
) -> Result<(), String> {
    if let Some([part, _]) = parts.array_windows().find(|[one, next]| one.number == next.number) {
        return Err(format!("the field {} is given twice", message.name_of(part.number)));
    }
    if let Some([index, _]) = oneofs.array_windows().find(|[one, next]| one == next) {
        let declared = &message.descriptor.descriptor_proto().oneof_decl;
        let name = declared.get(*index as usize).map_or("", |it| it.name());
        return Err(format!("several fields of the oneof {name} are given"));
    }
    for number in &message.required {
        let found = parts.binary_search_by_key(number, |it| it.number);
        if !found.is_ok_and(|at| !parts[at].bytes.is_empty()) {
            let (message, field) = (message.descriptor.full_name(), message.name_of(*number));
            return Err(format!("the required field {message}.{field} is missing"));
        }
    }
    Ok(())
}

/// The value of a field in a message, which may be `null`.
struct FieldSeed<'a, 'l> {
    writer: &'a mut MessageWriter<'l>,
    field: &'a TargetField,
}

impl<'de> DeserializeSeed<'de> for FieldSeed<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        if self.field.stores_null { self.visit_some(input) } else { input.deserialize_option(self) }
    }
}

impl<'de> Visitor<'de> for FieldSeed<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a value")
    }

    fn visit_none<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        self.writer.field(self.field, input)
    }
}

/// An item of a list or a value of a map. Neither can be absent.
struct ElementSeed<'a, 'l> {
    writer: &'a mut MessageWriter<'l>,
    field: &'a TargetField,
}

impl<'de> DeserializeSeed<'de> for ElementSeed<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        self.writer.element(self.field, input).map(drop)
    }
}

struct ItemsVisitor<'a, 'l> {
    writer: &'a mut MessageWriter<'l>,
    field: &'a TargetField,
}

impl<'de> Visitor<'de> for ItemsVisitor<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Self { writer, field } = self;
        let mut write_items = |writer: &mut MessageWriter<'_>| {
            for position in 0_usize.. {
                let item = items.next_element_seed(ElementSeed { writer, field });
                let item =
                    item.inspect_err(|_| writer.path.insert_str(0, &format!("[{position}]")));
                if item?.is_none() {
                    break;
                }
            }
            Ok(())
        };
        if field.is_packed {
            writer.unless_empty(field.number, write_items)
        } else {
            write_items(writer)
        }
    }
}

struct EntriesVisitor<'a, 'l> {
    writer: &'a mut MessageWriter<'l>,
    number: u32,
    entry: &'a MessageLayout,
}

impl<'de> Visitor<'de> for EntriesVisitor<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let Self { writer, number, entry } = self;
        let key_kind = &entry.numbered(1)?.kind;
        let field = entry.numbered(2)?;
        let (first, start) = (writer.parts.len(), writer.out.len());
        while let Some(ObjectKey(key)) = members.next_key()? {
            let (entry_start, mut key_bytes, mut body_bytes) = (writer.out.len(), 0, 0);
            put_key(number, WireType::LengthDelimited, &mut writer.out);
            let written = writer.with_length(|writer| {
                let body_start = writer.out.len();
                put_key(1, key_kind.wire_type(), &mut writer.out);
                put_map_key(key_kind, &key, &mut writer.out).map_err(Error::custom)?;
                key_bytes = writer.out.len() - body_start;
                writer.nested(|writer| members.next_value_seed(ElementSeed { writer, field }))?;
                body_bytes = writer.out.len() - body_start;
                Ok(())
            });
            written.map_err(|error: A::Error| writer.in_field(&key, error))?;
            let end = writer.out.len();
            let key = end - body_bytes..end - body_bytes + key_bytes;
            writer.parts.push(WrittenPart { number, bytes: entry_start..end, key });
        }
        let (out, parts) = (&writer.out, &mut writer.parts[first..]);
        let key_of = |part: &WrittenPart| &out[part.key.clone()];
        parts.sort_unstable_by_key(key_of);
        if parts.array_windows().any(|[one, next]| key_of(one) == key_of(next)) {
            return Err(Error::custom("a key of the map is given twice"));
        }
        parts.sort_unstable_by_key(|it| &out[it.bytes.clone()]);
        writer.arrange(first, start);
        Ok(())
    }
}

//! Converts Avro's binary encoding to JSON that `encode` takes back.
//!
//! Every value adds text, so the limit on the text also bounds the time for items of zero bytes.
//! The decoder of `apache-avro` allocates by announced lengths, and loses the order of maps.

use core::fmt::{self, Write as _};
use std::borrow::Cow;
use std::collections::BTreeMap;

use super::model::{AvroGraph, AvroRecord, AvroShape, AvroType, AvroUnion, JsonClass, TypeIndex};
use super::text::{FieldProblem, java_double, push_quoted};
use crate::{DECODED_BYTES_MAX, DEPTH_MAX};

pub(super) fn decode(graph: &AvroGraph, data: &[u8]) -> Result<String, String> {
    let mut decoder = AvroDecoder {
        graph,
        input: AvroInput(data),
        shared_classes: BTreeMap::new(),
        depth: 0,
        out: String::new(),
    };
    decoder.any(graph.root).map_err(|it| it.to_string())?;
    match decoder.input.0.len() {
        0 => Ok(decoder.out),
        left => Err(format!("{left} bytes are left after the end of the value")),
    }
}

#[derive(Clone, Copy)]
struct AvroInput<'a>(&'a [u8]);

impl<'a> AvroInput<'a> {
    const TRUNCATED: &'static str = "the data ends too early";

    fn take(&mut self, length: usize) -> Result<&'a [u8], &'static str> {
        self.0.split_off(..length).ok_or(Self::TRUNCATED)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], &'static str> {
        self.take(N)?.try_into().map_err(|_| Self::TRUNCATED)
    }

    /// Avro's varints are those of Protobuf, in zigzag order.
    fn long(&mut self) -> Result<i64, &'static str> {
        let problem = if self.0.len() < 10 { Self::TRUNCATED } else { "a number exceeds 64 bits" };
        let zigzag = prost::encoding::decode_varint(&mut self.0).map_err(|_| problem)?;
        Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }

    fn bytes(&mut self) -> Result<&'a [u8], &'static str> {
        let length = self.long()?.try_into().map_err(|_| "a length is negative")?;
        self.take(length)
    }

    fn text(&mut self) -> Result<Cow<'a, str>, &'static str> {
        self.bytes().map(String::from_utf8_lossy)
    }

    /// The number of items in the next block. A negative count is followed by the block's size.
    fn block(&mut self) -> Result<u64, &'static str> {
        let count = self.long()?;
        if count < 0 {
            self.long()?;
        }
        Ok(count.unsigned_abs())
    }

    fn choice<'b, T>(&mut self, choices: &'b [T], what: &str) -> Result<&'b T, String> {
        let position = self.long()?;
        let choice = usize::try_from(position).ok().and_then(|it| choices.get(it));
        choice.ok_or_else(|| format!("there is no {what} with the index {position}"))
    }
}

struct AvroDecoder<'a> {
    graph: &'a AvroGraph,
    input: AvroInput<'a>,
    /// Whether a union has several branches of a class.
    shared_classes: BTreeMap<(TypeIndex, JsonClass), bool>,
    depth: usize,
    out: String,
}

impl AvroDecoder<'_> {
    fn any(&mut self, index: TypeIndex) -> Result<(), FieldProblem> {
        match &self.graph[index].shape {
            AvroShape::Array(inner) => self.nested(['[', ']'], |it| it.items(*inner, false)),
            AvroShape::Map(inner) => self.nested(['{', '}'], |it| it.items(*inner, true)),
            AvroShape::Record(record) => self.nested(['{', '}'], |it| it.fields(record)),
            AvroShape::Union(union) => self.union(index, union),
            _ => self.scalar(&self.graph[index]),
        }?;
        self.expect_room(0)
    }

    fn expect_room(&self, bytes: u64) -> Result<(), FieldProblem> {
        if bytes.saturating_add(self.out.len() as u64) > DECODED_BYTES_MAX as u64 {
            return Err(format!("the JSON text exceeds {DECODED_BYTES_MAX} bytes").into());
        }
        Ok(())
    }

    fn nested(
        &mut self,
        [open, close]: [char; 2],
        inside: impl FnOnce(&mut Self) -> Result<(), FieldProblem>,
    ) -> Result<(), FieldProblem> {
        if self.depth == DEPTH_MAX {
            return Err(format!("the data is nested deeper than {DEPTH_MAX} levels").into());
        }
        self.depth += 1;
        self.out.push(open);
        inside(self)?;
        self.out.push(close);
        self.depth -= 1;
        Ok(())
    }

    fn quoted(&mut self, letters: impl Iterator<Item = char>) {
        // A string that is cut here exceeds the limit, and is never returned.
        push_quoted(&mut self.out, letters.take(DECODED_BYTES_MAX), char::is_control);
    }

    fn member(&mut self, key: &str, kind: TypeIndex) -> Result<(), FieldProblem> {
        self.quoted(key.chars());
        self.out.push(':');
        self.any(kind)
    }

    fn fields(&mut self, record: &AvroRecord) -> Result<(), FieldProblem> {
        for (position, field) in record.fields.iter().enumerate() {
            self.out.push_str(if position == 0 { "" } else { "," });
            self.member(&field.name, field.kind).map_err(|it| it.in_field(&field.name))?;
        }
        Ok(())
    }

    fn items(&mut self, kind: TypeIndex, has_keys: bool) -> Result<(), FieldProblem> {
        let mut position = 0;
        while let count @ 1.. = self.input.block()? {
            self.expect_room(count)?;
            for _ in 0..count {
                self.out.push_str(if position == 0 { "" } else { "," });
                if has_keys {
                    let key = self.input.text()?;
                    self.member(&key, kind).map_err(|it| it.in_field(&key))?;
                } else {
                    self.any(kind).map_err(|it| it.in_item(position))?;
                }
                position += 1;
            }
        }
        Ok(())
    }

    /// Prints `{"TYPE": value}` only if the bare value does not identify the branch.
    fn union(&mut self, index: TypeIndex, union: &AvroUnion) -> Result<(), FieldProblem> {
        let branch = *self.input.choice(&union.branches, "union branch")?;
        let (graph, class) = (self.graph, self.graph[branch].json_class());
        let is_shared = *self.shared_classes.entry((index, class)).or_insert_with(|| {
            union.branches.iter().filter(|&&it| graph[it].json_class() == class).count() > 1
        });
        if is_shared || self.resembles_other_branch(union, branch)? {
            self.nested(['{', '}'], |it| it.member(&graph[branch].name.to_string(), branch))
        } else {
            self.any(branch)
        }
    }

    /// NaN and infinity are printed as strings, and the only key of an object can look like a branch's name.
    fn resembles_other_branch(
        &self,
        union: &AvroUnion,
        branch: TypeIndex,
    ) -> Result<bool, &'static str> {
        let mut ahead = self.input;
        let is_label = |key: &str| union.labelled(self.graph, key).is_some();
        Ok(match &self.graph[branch].shape {
            AvroShape::Float => !f32::from_le_bytes(ahead.array()?).is_finite(),
            AvroShape::Double => !f64::from_le_bytes(ahead.array()?).is_finite(),
            AvroShape::Map(_) => ahead.block()? == 1 && is_label(&ahead.text()?),
            AvroShape::Record(record) => {
                matches!(&record.fields[..], [only] if is_label(&only.name))
            }
            _ => false,
        })
    }

    fn scalar(&mut self, kind: &AvroType) -> Result<(), FieldProblem> {
        let (input, out) = (&mut self.input, &mut self.out);
        match &kind.shape {
            AvroShape::Boolean => out.push_str(match input.array()? {
                [0] => "false",
                [1] => "true",
                _ => return Err("a boolean is neither 0 nor 1".into()),
            }),
            AvroShape::Int => {
                let value = i32::try_from(input.long()?).map_err(|_| "an int exceeds 32 bits")?;
                _ = write!(out, "{value}");
            }
            AvroShape::Long => _ = write!(out, "{}", input.long()?),
            AvroShape::Float => push_floating(out, f32::from_le_bytes(input.array()?)),
            AvroShape::Double => push_floating(out, f64::from_le_bytes(input.array()?)),
            AvroShape::Text => input.text().map(|it| self.quoted(it.chars()))?,
            AvroShape::Enum { symbols, .. } => {
                input.choice(&symbols.items, "enum symbol").map(|it| self.quoted(it.chars()))?
            }
            AvroShape::Bytes | AvroShape::Fixed(_) => {
                let bytes = match kind.shape {
                    AvroShape::Fixed(size) => input.take(size)?,
                    _ => input.bytes()?,
                };
                match kind.logical {
                    Some(logical) => out.push_str(&logical.to_json(bytes)?),
                    None => self.quoted(bytes.iter().copied().map(char::from)),
                }
            }
            _ => out.push_str("null"),
        }
        Ok(())
    }
}

fn push_floating(out: &mut String, value: impl Into<f64> + fmt::Debug + Copy) {
    _ = match value.into() {
        wide if wide.is_finite() => write!(out, "{value:?}"),
        wide => write!(out, "{}", java_double(wide)),
    };
}

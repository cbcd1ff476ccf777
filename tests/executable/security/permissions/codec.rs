//! Encodes requests from JSON and decodes responses to JSON, by the definitions in `schema/kafka`.
//! Bytes and ids are hexadecimal strings.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::LazyLock;

use millstream::protocol::ApiKey;
use serde_json::{Value, json};

use super::compile::tree::{Default, Field, Kind, Module, Role, Struct, Type};

static MODULES: LazyLock<BTreeMap<i16, Module>> = LazyLock::new(|| {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("schema/kafka");
    let modules = std::fs::read_dir(folder).unwrap().filter_map(|entry| {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        let module = super::compile::read(path.to_str().unwrap(), &text).unwrap();
        let key = module.messages.iter().find(|it| it.role == Role::Request)?.number?;
        Some((key, module))
    });
    modules.collect()
});

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap_or_else(|_| panic!("{text}"));
    (0..text.len()).step_by(2).map(byte).collect()
}

fn put_varint(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take<'a>(input: &mut &'a [u8], count: usize) -> &'a [u8] {
    input.split_off(..count).expect("a complete response")
}

fn take_integer(input: &mut &[u8], width: usize) -> i64 {
    let bytes = take(input, width);
    bytes[1..].iter().fold(i64::from(bytes[0] as i8), |sum, byte| sum << 8 | i64::from(*byte))
}

fn take_varint(input: &mut &[u8]) -> usize {
    match take(input, 1)[0] {
        byte @ ..0x80 => byte.into(),
        byte => usize::from(byte & 0x7f) | take_varint(input) << 7,
    }
}

fn skip_tags(input: &mut &[u8]) {
    for _ in 0..take_varint(input) {
        take_varint(input);
        let bytes = take_varint(input);
        take(input, bytes);
    }
}

/// One version of an API.
pub struct Codec {
    api: ApiKey,
    version: i16,
    is_flexible: bool,
    module: &'static Module,
}

impl Codec {
    pub fn new(api: ApiKey, version: i16) -> Self {
        let is_flexible = api.flexible_from().is_some_and(|first| version >= first);
        Self { api, version, is_flexible, module: &MODULES[&api.key()] }
    }

    /// Builds a frame. Missing fields get their defaults, and those of other versions are ignored.
    pub fn request(&self, body: &Value) -> Vec<u8> {
        let mut out = [self.api.key().to_be_bytes(), self.version.to_be_bytes()].concat();
        out.extend(b"\0\0\0\x01\0\x04test");
        out.extend(self.is_flexible.then_some(0));
        self.put_struct(&mut out, self.message(Role::Request), body);
        [&(out.len() as u32).to_be_bytes()[..], &out].concat()
    }

    /// Decodes a frame, without its tagged fields.
    pub fn response(&self, frame: &[u8]) -> Value {
        let mut input = &frame[4..];
        if self.api.response_header_version(self.version) > 0 {
            skip_tags(&mut input);
        }
        self.take_struct(&mut input, self.message(Role::Response))
    }

    fn message(&self, role: Role) -> &Struct {
        self.named(&self.module.messages.iter().find(|it| it.role == role).unwrap().struct_name)
    }

    fn named(&self, name: &str) -> &Struct {
        self.module.structs.iter().find(|it| it.name == name).unwrap()
    }

    fn is_nullable(&self, field: &Field) -> bool {
        field.nullable.is_some_and(|versions| versions.contains(self.version))
    }

    fn put_struct(&self, out: &mut Vec<u8>, of: &Struct, value: &Value) {
        for name in value.as_object().into_iter().flat_map(|object| object.keys()) {
            assert!(of.fields.iter().any(|it| it.name == *name), "{} has no {name}", of.name);
        }
        let mut tagged = Vec::new();
        for field in of.fields.iter().filter(|field| field.versions.contains(self.version)) {
            match (field.tag, value.get(&field.name)) {
                (None, given) => self.put_field(out, field, given),
                (Some(_), None) => {}
                (Some(tag), given) => {
                    let mut bytes = Vec::new();
                    self.put_field(&mut bytes, field, given);
                    tagged.push((tag, bytes));
                }
            }
        }
        if self.is_flexible {
            put_varint(out, tagged.len());
            for (tag, bytes) in tagged {
                put_varint(out, tag as usize);
                put_varint(out, bytes.len());
                out.extend(bytes);
            }
        }
    }

    fn put_field(&self, out: &mut Vec<u8>, field: &Field, given: Option<&Value>) {
        let default = match field.default {
            Default::Plain => Value::Null,
            Default::Integer(number) => number.into(),
            Default::True => true.into(),
            Default::Empty => "".into(),
        };
        let value = given.unwrap_or(&default);
        let is_null = value.is_null() && self.is_nullable(field);
        match &field.kind {
            Kind::One(Type::Struct(_)) if is_null => out.push(0xff),
            Kind::One(Type::String) if is_null => self.put_length(out, None, 2),
            _ if is_null => self.put_length(out, None, 4),
            Kind::One(of) => {
                out.extend((field.is_struct() && self.is_nullable(field)).then_some(1));
                self.put(out, of, value);
            }
            Kind::Array(of) => {
                let elements = value.as_array().map_or(&[][..], Vec::as_slice);
                self.put_length(out, Some(elements.len()), 4);
                elements.iter().for_each(|element| self.put(out, of, element));
            }
        }
    }

    fn put_length(&self, out: &mut Vec<u8>, length: Option<usize>, width: usize) {
        match self.is_flexible {
            true => put_varint(out, length.map_or(0, |length| length + 1)),
            false => out.extend(&length.map_or(-1, |it| it as i32).to_be_bytes()[4 - width..]),
        }
    }

    fn put(&self, out: &mut Vec<u8>, of: &Type, value: &Value) {
        let text = value.as_str().unwrap_or_default();
        match of {
            Type::Bool => out.push(u8::from(*value == true)),
            Type::F64 => out.extend(value.as_f64().unwrap_or(0.0).to_be_bytes()),
            Type::Uuid => out.extend(unhex(&format!("{text:0>32}"))),
            Type::String => {
                self.put_length(out, Some(text.len()), 2);
                out.extend(text.bytes());
            }
            Type::Bytes | Type::Records => {
                self.put_length(out, Some(text.len() / 2), 4);
                out.extend(unhex(text));
            }
            Type::Struct(name) => self.put_struct(out, self.named(name), value),
            Type::I8 | Type::I16 | Type::I32 | Type::I64 | Type::U16 => {
                assert!(!value.is_string(), "{value} is not a number");
                out.extend(&value.as_i64().unwrap_or(0).to_be_bytes()[8 - of.width().unwrap()..]);
            }
        }
    }

    fn take_struct(&self, input: &mut &[u8], of: &Struct) -> Value {
        let fields = of.fields.iter();
        let fields = fields.filter(|it| it.versions.contains(self.version) && it.tag.is_none());
        let object = fields.map(|it| (it.name.clone(), self.take_field(input, it))).collect();
        if self.is_flexible {
            skip_tags(input);
        }
        Value::Object(object)
    }

    fn take_field(&self, input: &mut &[u8], field: &Field) -> Value {
        if field.is_struct() && self.is_nullable(field) && take_integer(input, 1) < 0 {
            return Value::Null;
        }
        match &field.kind {
            Kind::One(of) => self.take(input, of),
            Kind::Array(of) => match self.take_length(input, 4) {
                Some(length) => (0..length).map(|_| self.take(input, of)).collect(),
                None => Value::Null,
            },
        }
    }

    fn take_length(&self, input: &mut &[u8], width: usize) -> Option<usize> {
        match self.is_flexible {
            true => take_varint(input).checked_sub(1),
            false => take_integer(input, width).try_into().ok(),
        }
    }

    fn take(&self, input: &mut &[u8], of: &Type) -> Value {
        match of {
            Type::Bool => json!(take_integer(input, 1) != 0),
            Type::F64 => json!(f64::from_bits(take_integer(input, 8) as u64)),
            Type::Uuid => json!(hex(take(input, 16))),
            Type::String => {
                json!(self.take_length(input, 2).map(|it| String::from_utf8_lossy(take(input, it))))
            }
            Type::Bytes | Type::Records => {
                json!(self.take_length(input, 4).map(|length| hex(take(input, length))))
            }
            Type::Struct(name) => self.take_struct(input, self.named(name)),
            Type::I8 | Type::I16 | Type::I32 | Type::I64 | Type::U16 => {
                json!(take_integer(input, of.width().unwrap()))
            }
        }
    }
}

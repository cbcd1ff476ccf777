//! Avro, Protobuf and JSON Schema: parsing, printing, compatibility, and the conversion of records
//! to and from JSON. Performs no I/O: a schema's references come with it.

mod avro;
mod json;
mod ordered;
mod protobuf;
mod source;

use self::avro::AvroSchema;
use self::json::JsonSchema;
use self::protobuf::ProtobufSchema;
use self::source::SchemaFormat;
pub use self::source::{
    DECODED_BYTES_MAX, DEPTH_MAX, IMPORTS_MAX, ReadDirection, SOURCE_BYTES_MAX, SchemaImport,
    SchemaSource, SchemaType, TEXT_BYTES_MAX,
};

enum AnyFormat {
    Avro(Box<AvroSchema>),
    Json(Box<JsonSchema>),
    Protobuf(Box<ProtobufSchema>),
}

/// A valid schema of any language. `SchemaFormat` describes the methods.
pub struct ParsedSchema(AnyFormat);

macro_rules! any_format {
    ($schema:expr, $it:ident => $call:expr) => {
        match &$schema.0 {
            AnyFormat::Avro($it) => $call,
            AnyFormat::Json($it) => $call,
            AnyFormat::Protobuf($it) => $call,
        }
    };
}

impl ParsedSchema {
    /// # Errors
    ///
    /// Fails if the schema is invalid or exceeds a limit.
    pub fn parse(source: &SchemaSource, is_new: bool) -> Result<Self, String> {
        if source.imports.len() > IMPORTS_MAX {
            return Err(format!("the schema has more than {IMPORTS_MAX} references"));
        }
        let imported: usize = source.imports.iter().map(|it| it.text.len()).sum();
        if source.text.len() + imported > SOURCE_BYTES_MAX {
            return Err(format!("the schema and its references exceed {SOURCE_BYTES_MAX} bytes"));
        }
        Ok(Self(match source.kind {
            SchemaType::Avro => AnyFormat::Avro(AvroSchema::parse(source, is_new)?.into()),
            SchemaType::Json => AnyFormat::Json(JsonSchema::parse(source, is_new)?.into()),
            SchemaType::Protobuf => {
                AnyFormat::Protobuf(ProtobufSchema::parse(source, is_new)?.into())
            }
        }))
    }

    pub fn kind(&self) -> SchemaType {
        match self.0 {
            AnyFormat::Avro(_) => SchemaType::Avro,
            AnyFormat::Json(_) => SchemaType::Json,
            AnyFormat::Protobuf(_) => SchemaType::Protobuf,
        }
    }

    pub fn print(&self, normalize: bool) -> String {
        any_format!(self, it => it.print(normalize))
    }

    /// A Protobuf schema as a `FileDescriptorProto` in base64. Other languages have only their text.
    pub fn serialized(&self) -> String {
        match &self.0 {
            AnyFormat::Protobuf(it) => it.serialized(),
            _ => self.print(false),
        }
    }

    pub fn incompatibilities(&self, old: &Self, direction: ReadDirection) -> Vec<String> {
        match (&self.0, &old.0) {
            (AnyFormat::Avro(new), AnyFormat::Avro(old)) => new.incompatibilities(old, direction),
            (AnyFormat::Json(new), AnyFormat::Json(old)) => new.incompatibilities(old, direction),
            (AnyFormat::Protobuf(new), AnyFormat::Protobuf(old)) => {
                new.incompatibilities(old, direction)
            }
            _ => vec![format!(
                "the schema type changes from {} to {}",
                old.kind().name(),
                self.kind().name()
            )],
        }
    }

    /// # Errors
    ///
    /// Fails if the JSON does not match the schema.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, String> {
        any_format!(self, it => it.encode(json, message))
    }

    /// # Errors
    ///
    /// Fails if the data does not match the schema, or exceeds a limit.
    pub fn decode(&self, data: &[u8]) -> Result<String, String> {
        any_format!(self, it => it.decode(data))
    }
}

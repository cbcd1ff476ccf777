//! Avro, Protobuf and JSON Schema: parsing, printing, compatibility, and the conversion of records
//! to and from JSON. Performs no I/O: a schema's references come with it.

mod avro;
mod faults;
mod json;
mod ordered;
mod protobuf;
mod resolved;
mod source;
#[cfg(test)]
mod versions_tests;

use self::avro::AvroSchema;
use self::faults::SchemaFaults;
use self::json::JsonSchema;
use self::protobuf::{MessageEncoder, ProtobufSchema};
use self::source::SchemaFormat;
pub use self::source::{
    CompatibilityPolicy, DECODED_BYTES_MAX, DEPTH_MAX, IMPORTS_MAX, ReadDirection,
    SOURCE_BYTES_MAX, SchemaImport, SchemaSource, SchemaType, TEXT_BYTES_MAX,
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
    /// Unless `is_new`, the schema may break any rule that the encoding of its records does not
    /// depend on. With `is_new` it is checked as the first version of a subject.
    ///
    /// # Errors
    ///
    /// Fails if the schema is invalid or exceeds a limit.
    pub fn parse(source: &SchemaSource, is_new: bool) -> Result<Self, String> {
        if is_new {
            Self::parse_after(source, [])
        } else {
            Self::read(source, &mut SchemaFaults::ignored())
        }
    }

    /// Parses a new version. It may have the kinds of faults that one of the `earlier` versions of
    /// its subject has. These are parsed only while a fault remains to be excused.
    ///
    /// # Errors
    ///
    /// Fails if the schema is invalid or exceeds a limit.
    pub fn parse_after<'a>(
        source: &SchemaSource,
        earlier: impl IntoIterator<Item = &'a SchemaSource>,
    ) -> Result<Self, String> {
        let mut faults = SchemaFaults::sought();
        let schema = Self::read(source, &mut faults)?;
        for version in earlier.into_iter().filter(|it| it.kind == source.kind) {
            if faults.verdict().is_ok() {
                break;
            }
            let mut known = SchemaFaults::sought();
            // The faults before an error count too.
            let _ = Self::read(version, &mut known);
            faults.excuse(&known);
        }
        faults.verdict().map(|()| schema)
    }

    fn read(source: &SchemaSource, faults: &mut SchemaFaults) -> Result<Self, String> {
        if source.imports.len() > IMPORTS_MAX {
            return Err(format!("the schema has more than {IMPORTS_MAX} references"));
        }
        let imported: usize = source.imports.iter().map(|it| it.text.len()).sum();
        if source.text.len() + imported > SOURCE_BYTES_MAX {
            return Err(format!("the schema and its references exceed {SOURCE_BYTES_MAX} bytes"));
        }
        Ok(Self(match source.kind {
            SchemaType::Avro => AnyFormat::Avro(AvroSchema::read(source, faults)?.into()),
            SchemaType::Json => AnyFormat::Json(JsonSchema::read(source, faults)?.into()),
            SchemaType::Protobuf => {
                AnyFormat::Protobuf(ProtobufSchema::read(source, faults)?.into())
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
        self.incompatibilities_under(old, direction, CompatibilityPolicy::Strict)
    }

    pub fn incompatibilities_under(
        &self,
        old: &Self,
        direction: ReadDirection,
        policy: CompatibilityPolicy,
    ) -> Vec<String> {
        match (&self.0, &old.0) {
            (AnyFormat::Avro(new), AnyFormat::Avro(old)) => new.incompatibilities(old, direction),
            (AnyFormat::Json(new), AnyFormat::Json(old)) => {
                new.incompatibilities_under(old, direction, policy)
            }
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

    /// Does once what [`Self::encode`] would repeat for each value.
    ///
    /// # Errors
    ///
    /// Fails if a Protobuf schema has no such message.
    pub fn into_encoder(self, message: Option<&str>) -> Result<ValueEncoder, String> {
        Ok(ValueEncoder(match &self.0 {
            AnyFormat::Protobuf(schema) => AnyEncoder::Protobuf(schema.encoder(message)?),
            AnyFormat::Avro(_) | AnyFormat::Json(_) => AnyEncoder::Other(self),
        }))
    }

    /// # Errors
    ///
    /// Fails if the data does not match the schema, or exceeds a limit.
    pub fn decode(&self, data: &[u8]) -> Result<String, String> {
        any_format!(self, it => it.decode(data))
    }
}

enum AnyEncoder {
    Protobuf(MessageEncoder),
    Other(ParsedSchema),
}

/// Encodes many values by one schema, and for Protobuf by one of its messages.
pub struct ValueEncoder(AnyEncoder);

impl ValueEncoder {
    /// # Errors
    ///
    /// Fails if the JSON does not match the schema.
    pub fn encode(&self, json: &str) -> Result<Vec<u8>, String> {
        match &self.0 {
            AnyEncoder::Protobuf(encoder) => encoder.encode(json),
            AnyEncoder::Other(schema) => schema.encode(json, None),
        }
    }
}

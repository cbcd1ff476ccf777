//! Encodes JSON keys and values by registered schemas.

use std::borrow::Cow;

use clap::Args;

use crate::cli::registry_access::{RegistryArg, SchemaParts};
use crate::cli::schemas::{subject_name, unknown_subject};
use crate::cli::{Bootstrap, CliError};
use crate::client::Cluster;
use crate::registry::client::{RecordPart, RegistryClient, SchemaLabel, VersionChoice, printable};
use crate::schemas::{ParsedSchema, SchemaType, ValueEncoder};

#[derive(Debug, Args)]
#[command(next_help_heading = "Schemas")]
pub(super) struct EncodingArgs {
    /// Read values as JSON, and encode them by the latest schema of the subject TOPIC-value; keys use
    /// TOPIC-key. The options below imply it for their part, and --registry alone for values
    #[arg(long, value_enum, value_name = "PARTS", num_args = 0..=1, require_equals = true, default_missing_value = "value")]
    encode: Option<SchemaParts>,
    /// Encode values by this subject's schema
    #[arg(long, alias = "value-subject", value_parser = subject_name)]
    subject: Option<String>,
    /// Encode values by this version of the subject
    #[arg(long, value_name = "VERSION")]
    schema_version: Option<VersionChoice>,
    /// Encode values by the schema with this id
    #[arg(long, value_name = "N", conflicts_with_all = ["subject", "schema_version"])]
    schema_id: Option<i32>,
    /// The Protobuf message of values [default: the first in the schema]
    #[arg(long, value_name = "NAME")]
    message: Option<String>,
    /// Encode keys by this subject's schema
    #[arg(long, value_name = "SUBJECT", value_parser = subject_name)]
    key_subject: Option<String>,
    /// Encode keys by this version of the subject
    #[arg(long, value_name = "VERSION")]
    key_schema_version: Option<VersionChoice>,
    /// Encode keys by the schema with this id
    #[arg(long, value_name = "N", conflicts_with_all = ["key_subject", "key_schema_version"])]
    key_schema_id: Option<i32>,
    /// The Protobuf message of keys [default: the first in the schema]
    #[arg(long, value_name = "NAME")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryArg,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct SchemaChoice<'a> {
    subject: Option<&'a str>,
    version: Option<VersionChoice>,
    id: Option<i32>,
    message: Option<&'a str>,
}

impl EncodingArgs {
    fn choice(&self, part: RecordPart) -> SchemaChoice<'_> {
        let (subject, version, id, message) = match part {
            RecordPart::Key => {
                (&self.key_subject, self.key_schema_version, self.key_schema_id, &self.key_message)
            }
            RecordPart::Value => {
                (&self.subject, self.schema_version, self.schema_id, &self.message)
            }
        };
        SchemaChoice { subject: subject.as_deref(), version, id, message: message.as_deref() }
    }

    pub(super) fn covers(&self, part: RecordPart) -> bool {
        self.encode.is_some_and(|it| it.has(part))
            || self.choice(part) != SchemaChoice::default()
            || part == RecordPart::Value
                && self.registry.is_given()
                && !self.covers(RecordPart::Key)
    }

    /// Fetches the schemas. Returns `None` if no part is encoded.
    pub(super) fn encoder(
        &self,
        topic: &str,
        bootstrap: &Bootstrap,
        cluster: &mut Cluster,
    ) -> Result<Option<SchemaEncoder>, CliError> {
        if !RecordPart::BOTH.into_iter().any(|part| self.covers(part)) {
            return Ok(None);
        }
        let client = self.registry.beside(bootstrap, cluster)?;
        let load = |part| {
            self.covers(part)
                .then(|| PartEncoder::load(&client, topic, part, self.choice(part)))
                .transpose()
        };
        Ok(Some(SchemaEncoder { key: load(RecordPart::Key)?, value: load(RecordPart::Value)? }))
    }
}

struct PartEncoder {
    part: RecordPart,
    /// The schema's name in messages.
    name: String,
    id: i32,
    encoder: ValueEncoder,
}

impl PartEncoder {
    fn load(
        client: &RegistryClient,
        topic: &str,
        part: RecordPart,
        choice: SchemaChoice<'_>,
    ) -> Result<Self, CliError> {
        let subject =
            choice.subject.map_or_else(|| format!("{topic}-{}", part.name()), str::to_owned);
        let (name, id, schema) = match choice.id {
            Some(id) => (format!("schema {id}"), id, client.schema(SchemaLabel::Id(id))?),
            None => match client.version(&subject, choice.version.unwrap_or_default(), false) {
                Ok(it) => (format!("{subject} version {}", it.version), it.id, it.schema),
                Err(error) if error.code() == Some(40401) => {
                    return Err(unknown_subject(client, &subject));
                }
                Err(error) => return Err(error.into()),
            },
        };
        if choice.message.is_some() && schema.kind != SchemaType::Protobuf {
            bail!("only Protobuf has messages, and {name} is {}", schema.kind.name());
        }
        let schema = ParsedSchema::parse(&client.source(&schema)?, false);
        let encoder = schema.and_then(|schema| schema.into_encoder(choice.message));
        let encoder = encoder.map_err(|problem| failure!("{name}: {}", printable(&problem)))?;
        Ok(Self { part, name, id, encoder })
    }

    /// An empty text is not JSON, and stands for a null key or a tombstone.
    fn encode(&self, json: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let part = self.part.name();
        let json =
            str::from_utf8(json).map_err(|_| format!("its {part} is not UTF-8 text"))?.trim();
        if json.is_empty() {
            return Ok(None);
        }
        let data = self.encoder.encode(json);
        let data = data.map_err(|problem| {
            printable(&format!("its {part} does not match {}: {problem}", self.name))
        })?;
        Ok(Some([&[0][..], &self.id.to_be_bytes(), &data].concat()))
    }
}

pub(super) struct SchemaEncoder {
    key: Option<PartEncoder>,
    value: Option<PartEncoder>,
}

type EncodedPart<'a> = Option<Cow<'a, [u8]>>;

impl SchemaEncoder {
    pub(super) fn encode<'a>(
        &self,
        key: Option<&'a [u8]>,
        value: &'a [u8],
    ) -> Result<[EncodedPart<'a>; 2], String> {
        let encode = |encoder: &Option<PartEncoder>, bytes: Option<&'a [u8]>| match (encoder, bytes)
        {
            (Some(encoder), Some(json)) => encoder.encode(json).map(|it| it.map(Cow::Owned)),
            _ => Ok(bytes.map(Cow::Borrowed)),
        };
        Ok([encode(&self.key, key)?, encode(&self.value, Some(value))?])
    }
}

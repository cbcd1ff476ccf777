//! Decodes keys and values by the schemas that they name.

use std::collections::BTreeMap;

use clap::Args;

use super::Origin;
use crate::cli::json::Json;
use crate::cli::registry_access::{RegistryArg, SchemaParts};
use crate::cli::{Bootstrap, CliError, units};
use crate::client::Cluster;
use crate::insight::mirrors::ForeignSchemaIds;
use crate::record::Record;
use crate::registry::client::{FramedData, RecordPart, RegistryClient, SchemaLabel, printable};
use crate::schemas::ParsedSchema;

/// Limit on the texts of the cached schemas. An entry counts for at least `ENTRY_BYTES_MIN`.
const CACHE_BYTES_MAX: usize = 32 << 20;
const ENTRY_BYTES_MIN: usize = 1 << 10;

#[derive(Debug, Args)]
#[command(next_help_heading = "Schemas")]
pub(super) struct DecodingArgs {
    /// Print Avro, Protobuf and JSON Schema keys and values as JSON; --registry implies it. A record
    /// that cannot be decoded is reported and stays as it is, and the exit code is 1
    #[arg(long, alias = "use-schema-registry", value_enum, value_name = "PARTS", num_args = 0..=1,
        require_equals = true, default_missing_value = "both")]
    decode: Option<SchemaParts>,
    #[command(flatten)]
    registry: RegistryArg,
}

impl DecodingArgs {
    pub(super) fn decoder(
        &self,
        bootstrap: &Bootstrap,
        cluster: &mut Cluster,
    ) -> Result<Option<SchemaDecoder>, CliError> {
        let Some(parts) = self.decode.or(self.registry.is_given().then_some(SchemaParts::Both))
        else {
            return Ok(None);
        };
        let client = self.registry.beside(bootstrap, cluster)?;
        Ok(Some(SchemaDecoder {
            client,
            parts,
            brokers: self.registry.is_of_brokers(bootstrap)?.then(|| cluster.apart()),
            foreign_ids: BTreeMap::new(),
            schemas: BTreeMap::new(),
            cached_bytes: 0,
            failures: 0,
            has_plain_values: false,
        }))
    }
}

#[derive(Debug, Default)]
pub(super) enum DecodedPart {
    #[default]
    Unchanged,
    Json(SchemaLabel, String),
    Failed(String),
}

impl DecodedPart {
    pub(super) fn bytes(&self) -> Option<&[u8]> {
        if let Self::Json(_, json) = self { Some(json.as_bytes()) } else { None }
    }

    /// Appends the fields of `--format json` for the part `name`, which has these bytes.
    pub(super) fn add_fields(
        &self,
        name: &str,
        bytes: Option<&[u8]>,
        fields: &mut Vec<(String, Json)>,
    ) {
        fields.push(match self {
            Self::Json(_, json) => (name.to_owned(), Json::Raw(json.clone())),
            _ => Json::bytes(name, bytes),
        });
        fields.extend(match self {
            Self::Unchanged => None,
            Self::Json(SchemaLabel::Id(id), _) => {
                Some((format!("{name}_schema_id"), Json::from(*id)))
            }
            Self::Json(guid, _) => Some((format!("{name}_schema_guid"), Json::text(guid))),
            Self::Failed(problem) => Some((format!("{name}_error"), Json::text(problem))),
        });
    }
}

pub(super) struct SchemaDecoder {
    client: RegistryClient,
    parts: SchemaParts,
    /// The cluster, if the registry is its own. One that the user names may be a mirror's source's.
    brokers: Option<Cluster>,
    foreign_ids: BTreeMap<String, Option<ForeignSchemaIds>>,
    schemas: BTreeMap<SchemaLabel, Result<ParsedSchema, String>>,
    cached_bytes: usize,
    /// The number of records with a part that could not be decoded.
    failures: u64,
    has_plain_values: bool,
}

impl SchemaDecoder {
    /// Returns the key and the value. It fails if the registry cannot be asked, so that a group does
    /// not commit past records that a later run can decode.
    pub(super) fn decode(
        &mut self,
        origin: Origin<'_>,
        record: &Record<'_>,
    ) -> Result<[DecodedPart; 2], CliError> {
        let place =
            || format!("{} partition {} offset {}", origin.topic, origin.partition, record.offset);
        let mut decoded = <[DecodedPart; 2]>::default();
        for (part, outcome) in RecordPart::BOTH.into_iter().zip(&mut decoded) {
            if !self.parts.has(part) {
                continue;
            }
            match FramedData::of(record, part) {
                Some(Ok(framed)) => {
                    let foreign = self.foreign_ids(origin.topic)?;
                    *outcome = match foreign.map(|it| it.check(framed.label, record.timestamp)) {
                        Some(Err(problem)) => {
                            DecodedPart::Failed(format!("schema {}: {problem}", framed.label))
                        }
                        _ => self
                            .decode_part(framed)
                            .map_err(|error| failure!("{}: {error}", place()))?,
                    }
                }
                Some(Err(problem)) => *outcome = DecodedPart::Failed(problem),
                None if part == RecordPart::Value
                    && record.value.is_some()
                    && !self.has_plain_values =>
                {
                    self.has_plain_values = true;
                    eprintln!(
                        "millstream: {}: the value has no schema id; such values stay as they are",
                        place()
                    );
                }
                None => {}
            }
            if let DecodedPart::Failed(problem) = outcome {
                eprintln!(
                    "millstream: {}: could not decode the {}: {}",
                    place(),
                    part.name(),
                    printable(problem)
                );
            }
        }
        self.failures += u64::from(decoded.iter().any(|it| matches!(it, DecodedPart::Failed(_))));
        Ok(decoded)
    }

    fn foreign_ids(&mut self, topic: &str) -> Result<Option<&ForeignSchemaIds>, CliError> {
        let Some(brokers) = &mut self.brokers else { return Ok(None) };
        if !self.foreign_ids.contains_key(topic) {
            self.foreign_ids.insert(topic.to_owned(), ForeignSchemaIds::of(brokers, topic)?);
        }
        Ok(self.foreign_ids[topic].as_ref())
    }

    fn decode_part(&mut self, framed: FramedData<'_>) -> Result<DecodedPart, CliError> {
        let label = framed.label;
        if !self.schemas.contains_key(&label) {
            self.fetch(label)?;
        }
        let schema = self.schemas[&label].as_ref().map_err(String::clone);
        Ok(match schema.and_then(|it| it.decode(&framed.payload(it.kind()))) {
            Ok(json) => DecodedPart::Json(label, json),
            Err(problem) => DecodedPart::Failed(format!("schema {label}: {problem}")),
        })
    }

    fn fetch(&mut self, label: SchemaLabel) -> Result<(), CliError> {
        if self.cached_bytes > CACHE_BYTES_MAX {
            (self.schemas, self.cached_bytes) = Default::default();
        }
        self.cached_bytes += ENTRY_BYTES_MIN;
        let schema = match self.client.schema(label).and_then(|it| self.client.source(&it)) {
            Ok(source) => {
                self.cached_bytes +=
                    source.imports.iter().fold(source.text.len(), |sum, it| sum + it.text.len());
                ParsedSchema::parse(&source, false)
            }
            Err(error) if error.is_of_one_schema() => Err(error.to_string()),
            Err(error) => return Err(error.into()),
        };
        self.schemas.insert(label, schema);
        Ok(())
    }

    /// Fails if any record could not be decoded.
    pub(super) fn finish(self) -> Result<(), CliError> {
        match self.failures {
            0 => Ok(()),
            count => Err(failure!("{} could not be decoded", units::count(count, "record"))),
        }
    }
}

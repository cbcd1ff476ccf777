//! `millstream schemas register` and `check`.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};

use super::{RegistryReportArgs, subject_name, unknown_subject};
use crate::cli::failure::conclude;
use crate::cli::json::Json;
use crate::cli::{CliError, text};
use crate::registry::client::{
    RegistryClient, RestReference, RestSchema, VersionChoice, printable,
};
use crate::schemas::{ParsedSchema, SchemaType};
use crate::verdict::Verdict;

/// Far above the limits of registries, so that only a wrong file exceeds it.
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug, Args)]
struct SchemaFileArgs {
    /// The subject: TOPIC-value for a topic's values, TOPIC-key for its keys
    #[arg(value_parser = subject_name)]
    subject: String,
    /// The schema's file, or - for standard input
    #[arg(value_name = "FILE", required_unless_present = "schema")]
    path: Option<PathBuf>,
    /// The file, as an option like in rpk
    #[arg(long, alias = "file", short = 'f', value_name = "FILE", conflicts_with = "path")]
    schema: Option<PathBuf>,
    /// avro, protobuf or json [default: by the extension .avsc, .avro, .proto or .json]
    #[arg(long = "type", value_name = "TYPE", value_parser = schema_type)]
    kind: Option<SchemaType>,
    /// A registered schema that this one uses, by default in its latest version. NAME is an Avro full
    /// name, an import path or a $ref; may be given several times
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    references: Vec<RestReference>,
    /// Let the registry normalize the schema first
    #[arg(long)]
    normalize: bool,
}

/// Register a schema as the next version of a subject
///
/// A schema that the subject has already keeps its version and its id.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream schemas register orders-value order.avsc
  millstream schemas register orders-value order.proto --reference money.proto=money:1
  echo '\"string\"' | millstream schemas register orders-key - --type avro")]
pub(super) struct SchemaRegisterArgs {
    #[command(flatten)]
    file: SchemaFileArgs,
    #[command(flatten)]
    report: RegistryReportArgs,
}

/// Check whether a schema is compatible with a subject, without registering it
///
/// Exits with code 3 if the schema is incompatible or invalid.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream schemas check orders-value order.avsc
  millstream schemas check orders-value order.proto --version 1 --json")]
pub(super) struct SchemaCheckArgs {
    #[command(flatten)]
    file: SchemaFileArgs,
    /// Compare only with this version, or `latest` [default: as a registration would]
    #[arg(long, alias = "schema-version")]
    version: Option<VersionChoice>,
    #[command(flatten)]
    report: RegistryReportArgs,
}

fn schema_type(name: &str) -> Result<SchemaType, &'static str> {
    SchemaType::named(name).ok_or("one of avro, protobuf, json")
}

fn reference(text: &str) -> Result<RestReference, &'static str> {
    let (name, place) =
        text.split_once('=').filter(|it| !it.0.is_empty()).ok_or("write NAME=SUBJECT:VERSION")?;
    let (subject, version) = match place.rsplit_once(':').map(|it| (it.0, it.1.parse())) {
        Some((subject, Ok(VersionChoice::Number(number)))) => (subject, number),
        Some((subject, Ok(VersionChoice::Latest))) => (subject, -1),
        _ => (place, -1),
    };
    Ok(RestReference { name: name.to_owned(), subject: subject_name(subject)?, version })
}

fn type_of(path: &Path, text: &str) -> Option<SchemaType> {
    match path.extension()?.to_ascii_lowercase().to_str()? {
        "avsc" | "avro" => Some(SchemaType::Avro),
        "proto" | "protobuf" => Some(SchemaType::Protobuf),
        // Avro schemas are often saved as .json. JSON Schema has none of these types.
        "json" => match serde_json::from_str::<Value>(text).unwrap_or_default()["type"].as_str() {
            Some("record" | "enum" | "fixed" | "map") => Some(SchemaType::Avro),
            _ => Some(SchemaType::Json),
        },
        _ => None,
    }
}

impl SchemaFileArgs {
    fn read(&self) -> Result<RestSchema, CliError> {
        let path = self.path.as_ref().or(self.schema.as_ref()).expect("clap requires one of them");
        let mut bytes = Vec::new();
        let (name, read) = match path.to_str() {
            Some("-") => {
                ("standard input".into(), io::stdin().take(FILE_BYTES_MAX).read_to_end(&mut bytes))
            }
            _ => (
                path.to_string_lossy(),
                File::open(path).and_then(|it| it.take(FILE_BYTES_MAX).read_to_end(&mut bytes)),
            ),
        };
        if read.map_err(|error| CliError::io(&name, &error))? as u64 == FILE_BYTES_MAX {
            bail!("{name} is too large for a schema");
        }
        // A bare \r would not end a comment of Protobuf.
        let text = text::decode(&bytes)
            .map_err(|problem| failure!("{name} {problem}"))?
            .replace('\r', "\n");
        let Some(kind) = self.kind.or_else(|| type_of(path, &text)) else {
            bail!(
                "which type of schema is in {name}? Add --type avro, --type protobuf or --type json"
            );
        };
        Ok(RestSchema { kind, text, references: self.references.clone(), ..RestSchema::default() })
    }

    /// Reads the file, and pins each reference to a version.
    fn load(&self, report: &RegistryReportArgs) -> Result<(RegistryClient, RestSchema), CliError> {
        let (mut schema, client) = (self.read()?, report.client()?);
        for it in &mut schema.references {
            let found = client.version(&it.subject, it.version.into(), false);
            it.version =
                found.map_err(|error| failure!("--reference {}: {error}", it.name))?.version;
        }
        Ok((client, schema))
    }
}

pub(super) fn register(args: &SchemaRegisterArgs) -> Result<(), CliError> {
    let SchemaFileArgs { subject, normalize, .. } = &args.file;
    let (client, schema) = args.file.load(&args.report)?;
    // A user of another registry may be allowed to register and not to read.
    let known = match client.versions(subject) {
        Err(error) if error.status() == Some(403) => Default::default(),
        known => known?,
    };
    let (id, version) = client.register(subject, &schema, *normalize)?;
    let version =
        version.or_else(|| Some(client.look_up(subject, &schema, *normalize).ok()??.version));
    let is_new = version.is_none_or(|it| !known.contains_key(&it));
    let json = Json::object([
        ("subject", Json::text(subject)),
        ("version", version.into()),
        ("id", id.into()),
        ("type", Json::text(schema.kind.name())),
        ("created", Json::Bool(is_new)),
    ]);
    let version = version.map(|it| format!(" version {it}")).unwrap_or_default();
    let verb = if is_new { "registered" } else { "already registered as" };
    args.report.print(&json, &[format!("{verb} {subject}{version} with id {id}")])
}

/// Returns the verdict in words, and the reasons for a failure.
fn judge(args: &SchemaCheckArgs) -> Result<(String, Vec<String>), CliError> {
    let SchemaFileArgs { subject, normalize, .. } = &args.file;
    let (client, schema) = args.file.load(&args.report)?;
    let is_first = client.versions(subject)?.values().all(|is_deleted| *is_deleted)
        && !matches!(args.version, Some(VersionChoice::Number(_)));
    let reasons = match client.incompatibilities(subject, args.version, &schema, *normalize) {
        Err(error) if matches!(error.code(), Some(42201 | 42209)) => {
            return Ok(("the schema is invalid".to_owned(), vec![error.to_string()]));
        }
        // Some registries check nothing for a new subject.
        Err(error) if is_first && error.is_absence() => {
            Vec::from_iter(ParsedSchema::parse(&client.source(&schema)?, true).err())
        }
        reasons => reasons?,
    };
    if is_first && reasons.is_empty() {
        eprintln!("millstream: {}", unknown_subject(&client, subject));
        return Ok((format!("compatible: it would be the first version of {subject}"), reasons));
    }
    let level = [Some(subject.as_str()), None].into_iter().find_map(|it| client.level(it).ok()?);
    let level = level.map(|it| format!(" at level {}", printable(&it))).unwrap_or_default();
    let version = args.version.map(|it| format!(" version {it}")).unwrap_or_default();
    let word = if reasons.is_empty() { "compatible" } else { "incompatible" };
    Ok((format!("{word} with {subject}{version}{level}"), reasons))
}

pub(super) fn check(args: &SchemaCheckArgs) -> Result<(), CliError> {
    let (mut lines, reasons, doubts) = match judge(args) {
        Ok((line, reasons)) => (vec![line], reasons, Vec::new()),
        Err(error) => (Vec::new(), Vec::new(), vec![error.to_string()]),
    };
    lines.extend(reasons.iter().map(|it| format!("  {it}")));
    let has_failed = !reasons.is_empty();
    let json = Json::object([
        ("subject", Json::text(&args.file.subject)),
        ("verdict", Json::Raw(json!(Verdict::of(has_failed, &doubts)).to_string())),
        ("problems", Json::list(reasons.iter().map(Json::text))),
        ("unknown", Json::list(doubts.iter().map(Json::text))),
    ]);
    conclude(has_failed, &doubts, args.report.print(&json, &lines))
}

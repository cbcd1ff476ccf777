//! `millstream schemas list` and `show`.

use clap::Args;
use serde_json::json;

use super::{RegistryReportArgs, subject_name, unknown_subject};
use crate::cli::CliError;
use crate::cli::json::Json;
use crate::cli::output::print_rows;
use crate::registry::client::{
    RestFailure, RestVersion, SchemaLabel, VersionChoice, in_parallel, printable,
};
use crate::schemas::SchemaType;

/// List the subjects with their latest versions, or all versions of one subject
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream schemas list
  millstream schemas list --prefix orders --json
  millstream schemas list orders-value --deleted")]
pub(super) struct SchemaListArgs {
    /// List the versions of this subject
    #[arg(value_parser = subject_name)]
    subject: Option<String>,
    /// List only the subjects that start with this text
    #[arg(long, value_name = "TEXT", conflicts_with = "subject")]
    prefix: Option<String>,
    /// Include soft-deleted subjects and versions
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    report: RegistryReportArgs,
}

/// Print a schema
///
/// Its id, type and references go to standard error, so that the output can be saved as a file.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream schemas show orders-value
  millstream schemas show orders-value --version 2 > order.avsc
  millstream schemas show --id 17 --json")]
pub(super) struct SchemaShowArgs {
    /// The subject, such as orders-value
    #[arg(value_parser = subject_name, required_unless_present_any = ["id", "guid"])]
    subject: Option<String>,
    /// A version's number, or `latest`
    #[arg(long, alias = "schema-version", default_value = "latest")]
    version: VersionChoice,
    /// Show the schema with this id
    #[arg(long, value_name = "N", conflicts_with_all = ["subject", "version"])]
    id: Option<i32>,
    /// Show the schema with this GUID
    #[arg(long, value_parser = guid, conflicts_with_all = ["subject", "version", "id"])]
    guid: Option<SchemaLabel>,
    /// Also find a soft-deleted version
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    report: RegistryReportArgs,
}

fn guid(text: &str) -> Result<SchemaLabel, &'static str> {
    let digits = text.replace('-', "");
    let number = u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32);
    number.map(|it| SchemaLabel::Guid(it.to_be_bytes())).ok_or("expected 32 hexadecimal digits")
}

pub(super) fn list(args: &SchemaListArgs) -> Result<(), CliError> {
    let client = args.report.client()?;
    let row = |subject: &str, version, is_deleted| -> Result<Option<Json>, RestFailure> {
        let (number, id, kind) = match (client.version(subject, version, is_deleted), version) {
            (Ok(it), _) => (it.version, Some(it.id), Some(it.schema.kind.name())),
            (Err(error), _) if !error.is_absence() => return Err(error),
            // Some registries list soft-deleted versions that they do not show.
            (_, VersionChoice::Number(number)) => (number, None, None),
            (_, VersionChoice::Latest) => return Ok(None),
        };
        let mut fields = Json::fields([
            ("subject", Json::text(subject)),
            ("version", number.into()),
            ("id", id.into()),
            ("type", kind.map(Json::text).into()),
        ]);
        let shows_deleted = args.deleted || args.report.json;
        fields.extend(Json::fields(shows_deleted.then_some(("deleted", Json::Bool(is_deleted)))));
        Ok(Some(Json::Object(fields)))
    };
    let rows = if let Some(subject) = &args.subject {
        let mut versions = Vec::from_iter(client.versions(subject)?);
        versions.retain(|(_, is_deleted)| args.deleted || !is_deleted);
        if versions.is_empty() {
            return Err(unknown_subject(&client, subject));
        }
        in_parallel(&versions, |&(number, is_deleted)| {
            row(subject, VersionChoice::Number(number), is_deleted)
        })?
    } else {
        let mut subjects = Vec::from_iter(client.subjects(args.deleted)?);
        subjects.retain(|it| it.starts_with(args.prefix.as_deref().unwrap_or_default()));
        in_parallel(&subjects, |subject| match row(subject, VersionChoice::Latest, false)? {
            None if args.deleted => {
                let last = client.versions(subject)?.pop_last();
                last.map_or(Ok(None), |(number, is_deleted)| {
                    row(subject, number.into(), is_deleted)
                })
            }
            live => Ok(live),
        })?
    };
    print_rows(rows.into_iter().flatten().collect(), args.report.json, "no subjects")
}

pub(super) fn show(args: &SchemaShowArgs) -> Result<(), CliError> {
    let (client, subject) = (args.report.client()?, args.subject.as_deref().unwrap_or_default());
    let (title, version, id, guid, schema) = match args.id.map(SchemaLabel::Id).or(args.guid) {
        Some(label) => (
            format!("schema {label}"),
            None,
            args.id,
            args.guid.map(|it| it.to_string()),
            client.schema(label)?,
        ),
        None => match client.version(subject, args.version, args.deleted) {
            Ok(RestVersion { version, id, guid, schema, .. }) => (
                format!("{subject} version {version}, id {id}"),
                Some(version),
                Some(id),
                guid,
                schema,
            ),
            Err(error) if error.code() == Some(40401) => {
                return Err(unknown_subject(&client, subject));
            }
            Err(error) => return Err(error.into()),
        },
    };
    if !args.report.json {
        eprintln!("{}, {}", printable(&title), schema.kind.name());
        for it in &schema.references {
            eprintln!(
                "reference {}={}:{}",
                printable(&it.name),
                printable(&it.subject),
                it.version
            );
        }
    }
    let json = Json::object([
        ("subject", args.subject.clone().map(Json::Text).into()),
        ("version", version.into()),
        ("id", id.into()),
        ("guid", guid.map(Json::Text).into()),
        ("type", Json::text(schema.kind.name())),
        ("references", Json::Raw(json!(schema.references).to_string())),
        ("metadata", Json::Raw(json!(schema.metadata).to_string())),
        ("rules", Json::Raw(json!(schema.rules).to_string())),
        ("schema", Json::text(&schema.text)),
    ]);
    let text =
        if schema.kind == SchemaType::Protobuf { schema.text } else { indented(&schema.text) };
    args.report.print(&json, &Vec::from_iter(text.lines().map(str::to_owned)))
}

/// Indents JSON. Parsing it would sort its keys and round its numbers, which makes another schema.
fn indented(json: &str) -> String {
    const LEVELS_MAX: usize = 40;
    let (mut out, mut depth, mut previous) = (String::new(), 0_usize, ' ');
    let mut letters = json.chars();
    while let Some(letter) = letters.find(|it| !it.is_ascii_whitespace()) {
        let (has_opened, closes) = (matches!(previous, '{' | '['), matches!(letter, '}' | ']'));
        depth = (depth + usize::from(has_opened)).saturating_sub(usize::from(closes));
        if has_opened != closes || previous == ',' {
            out.push('\n');
            out.push_str(&"  ".repeat(depth.min(LEVELS_MAX)));
        } else if previous == ':' {
            out.push(' ');
        }
        out.push(letter);
        previous = letter;
        while letter == '"'
            && let Some(inner) = letters.next()
        {
            out.push(inner);
            match inner {
                '\\' => out.extend(letters.next()),
                '"' => break,
                _ => {}
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indenting_keeps_every_token() {
        let expected = "{\n  \"z\": [],\n  \"a \\\",{\": [\n    1.10\n  ]\n}";
        assert_eq!(indented(r#"{"z":[ ],"a \",{":[1.10]}"#), expected);
    }
}

//! JSON as Java's Jackson reads and writes it, and the wording of messages.

use core::fmt::{self, Write as _};

use super::model::{AvroGraph, AvroShape, TypeIndex};
use crate::ordered::OrderedJson;

/// Parses JSON that may have comments, and spells its numbers as Java does.
pub(super) fn read_json(text: &str) -> Result<OrderedJson, String> {
    let mut json =
        OrderedJson::parse(text).or_else(|_| OrderedJson::parse(&without_comments(text)))?;
    respell_numbers(&mut json);
    Ok(json)
}

/// Replaces comments by spaces, so that errors keep their lines and columns.
fn without_comments(text: &str) -> String {
    let (mut rest, mut out) = (text, String::with_capacity(text.len()));
    let (mut is_quoted, mut is_escaped) = (false, false);
    while let Some(letter) = rest.chars().next() {
        let comment_bytes = match rest.as_bytes() {
            [b'/', b'/', ..] if !is_quoted => rest.find(['\n', '\r']).unwrap_or(rest.len()),
            [b'/', b'*', ..] if !is_quoted => match rest[2..].find("*/") {
                Some(end) => end + 4,
                None => return out + rest,
            },
            _ => {
                is_quoted ^= letter == '"' && !is_escaped;
                is_escaped = letter == '\\' && !is_escaped;
                out.push(letter);
                rest = &rest[letter.len_utf8()..];
                continue;
            }
        };
        out.extend(rest[..comment_bytes].chars().map(|it| if it == '\n' { it } else { ' ' }));
        rest = &rest[comment_bytes..];
    }
    out
}

fn respell_numbers(json: &mut OrderedJson) {
    match json {
        OrderedJson::Number(digits) if digits == "-0" => *digits = "0".into(),
        OrderedJson::Number(digits) if digits.contains(['.', 'e', 'E']) => {
            *json = java_double(digits.parse().unwrap_or(f64::NAN));
        }
        OrderedJson::Array(items) => items.iter_mut().for_each(respell_numbers),
        OrderedJson::Object(members) => {
            members.iter_mut().for_each(|it| respell_numbers(&mut it.1))
        }
        _ => {}
    }
}

/// Java's `Double.toString`. JSON has no number for NaN and infinity, so they become strings.
pub(super) fn java_double(value: f64) -> OrderedJson {
    if !value.is_finite() {
        return OrderedJson::String(value.to_string().replace("inf", "Infinity"));
    }
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return OrderedJson::Number(format!("{value:?}"));
    }
    let shortest = format!("{value:E}");
    OrderedJson::Number(if shortest.contains('.') { shortest } else { format!("{value:.1E}") })
}

pub(super) fn non_finite(text: &str) -> Option<f64> {
    match text {
        "NaN" => Some(f64::NAN),
        "Infinity" | "+Infinity" => Some(f64::INFINITY),
        "-Infinity" => Some(f64::NEG_INFINITY),
        _ => None,
    }
}

/// Appends a JSON string. `needs_escape` must hold for all characters below the space.
pub(super) fn push_quoted(
    out: &mut String,
    letters: impl Iterator<Item = char>,
    needs_escape: impl Fn(char) -> bool,
) {
    out.push('"');
    for letter in letters {
        match letter {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            _ if needs_escape(letter) => _ = write!(out, "\\u{:04X}", u32::from(letter)),
            _ => out.push(letter),
        }
    }
    out.push('"');
}

/// The start of a user's text, without control characters.
pub(super) fn excerpt(text: &str) -> String {
    let mut letters = text.chars().map(|it| if it.is_control() { '\u{fffd}' } else { it });
    let start: String = letters.by_ref().take(200).collect();
    if letters.next().is_some() { start + "..." } else { start }
}

pub(super) fn describe_value(value: &OrderedJson) -> String {
    match value {
        OrderedJson::Array(_) => "an array".into(),
        OrderedJson::Object(_) => "an object".into(),
        OrderedJson::String(text) => format!("\"{}\"", excerpt(text)),
        OrderedJson::Number(digits) => excerpt(digits),
        OrderedJson::Null | OrderedJson::Bool(_) => value.to_string(),
    }
}

pub(super) fn describe_type(graph: &AvroGraph, kind: TypeIndex) -> String {
    match &graph[kind].shape {
        AvroShape::Union(union) => {
            format!("[{}]", short_list(union.branches.iter().map(|&it| &graph[it].name)))
        }
        AvroShape::Array(inner) | AvroShape::Map(inner) => {
            format!("{} of {}", graph[kind], graph[*inner])
        }
        _ => graph[kind].to_string(),
    }
}

pub(super) fn short_list(mut items: impl Iterator<Item = impl fmt::Display>) -> String {
    let mut shown: Vec<_> = items.by_ref().take(8).map(|it| it.to_string()).collect();
    shown.extend(items.next().map(|_| "...".into()));
    shown.join(", ")
}

/// A problem with the path to its place, which grows as the error is passed up.
#[derive(Clone)]
pub(super) struct FieldProblem {
    /// Such as `.lines[2].price`.
    pub(super) path: String,
    pub(super) problem: String,
}

impl FieldProblem {
    pub(super) fn in_field(mut self, name: &str) -> Self {
        self.path.insert_str(0, &format!(".{}", excerpt(name)));
        self
    }

    pub(super) fn in_item(mut self, position: usize) -> Self {
        self.path.insert_str(0, &format!("[{position}]"));
        self
    }
}

impl<T: Into<String>> From<T> for FieldProblem {
    fn from(problem: T) -> Self {
        Self { path: String::new(), problem: problem.into() }
    }
}

impl fmt::Display for FieldProblem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.strip_prefix('.').unwrap_or(&self.path) {
            "" => out.write_str(&self.problem),
            path => write!(out, "field '{path}': {}", self.problem),
        }
    }
}

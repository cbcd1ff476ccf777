//! Parser for Java properties files, the format of Kafka's broker configuration.
//!
//! Java decodes these files as Latin-1, but most editors save UTF-8. This parser decodes valid
//! UTF-8 as UTF-8 and all other bytes as Latin-1. In practice, non-ASCII Latin-1 text is never
//! valid UTF-8.

use core::fmt;
use core::str::Chars;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::error::Place;
use crate::types::CollectTree as _;

/// Maximum file size. Kafka's own files are a few kilobytes.
const BYTES_MAX: usize = 1 << 20;

#[derive(Clone, PartialEq, Eq)]
pub struct Property {
    pub name: String,
    /// The value, including trailing whitespace.
    pub value: String,
    /// The 1-based line on which the property starts.
    pub line: u32,
}

/// Omits the value, which may be a password.
impl fmt::Debug for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.name)
    }
}

/// A parsed properties file. Keeps the file's order and duplicate names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Properties {
    file: Arc<str>,
    properties: Vec<Property>,
    /// Sorted numbers of the lines that contain bytes decoded as Latin-1.
    latin1: Vec<u32>,
}

/// A properties file could not be parsed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PropertiesError {
    pub file: Arc<str>,
    /// The 1-based line number.
    pub line: u32,
    pub problem: String,
}

impl fmt::Display for PropertiesError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.problem)
    }
}

impl core::error::Error for PropertiesError {}

impl Properties {
    /// Parses `text`. The name `file` is used only in messages.
    ///
    /// # Errors
    ///
    /// Fails if the text exceeds 1 MiB, or if a `\u` escape lacks four hexadecimal digits or is an
    /// unpaired surrogate.
    pub fn parse(file: &str, text: &str) -> Result<Self, PropertiesError> {
        let file: Arc<str> = file.into();
        let failed = |line, problem: &str| PropertiesError {
            file: Arc::clone(&file),
            line,
            problem: problem.to_owned(),
        };
        if text.len() > BYTES_MAX {
            return Err(failed(1, "longer than 1 MiB"));
        }
        let mut properties = Vec::new();
        // Strip the byte order mark that Windows editors add, or it would become part of the first
        // name.
        for (line, text) in logical_lines(text.strip_prefix('\u{feff}').unwrap_or(text)) {
            let (name, value) = split(&text);
            let name = unescape(name).map_err(|problem| failed(line, &problem))?;
            let value = unescape(value).map_err(|problem| failed(line, &problem))?;
            properties.push(Property { name, value, line });
        }
        Ok(Self { file, properties, latin1: Vec::new() })
    }

    /// Decodes and parses the bytes of a file.
    ///
    /// # Errors
    ///
    /// Fails like [`Properties::parse`], and also if the file is UTF-16 or binary.
    pub fn parse_bytes(file: &str, bytes: &[u8]) -> Result<Self, PropertiesError> {
        let refuse = |problem: &str| {
            Err(PropertiesError { file: file.into(), line: 1, problem: problem.to_owned() })
        };
        // Detect UTF-16 by its byte order mark, or by the zero byte that it has in each ASCII
        // letter.
        if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") || bytes.contains(&0) {
            return refuse("the file is UTF-16 or not a text: save it as UTF-8");
        }
        let mut text = String::with_capacity(bytes.len());
        let (mut line, mut latin1) = (1, Vec::new());
        for chunk in bytes.utf8_chunks() {
            line += chunk.valid().bytes().map(|byte| u32::from(byte == b'\n')).sum::<u32>();
            text.push_str(chunk.valid());
            if !chunk.invalid().is_empty() {
                text.extend(chunk.invalid().iter().copied().map(char::from));
                latin1.push(line);
            }
        }
        Ok(Self { latin1, ..Self::parse(file, &text)? })
    }

    /// Whether a property has non-ASCII characters that were decoded as Latin-1.
    pub(super) fn is_latin1(&self, property: &Property) -> bool {
        let is_ascii = property.name.is_ascii() && property.value.is_ascii();
        !is_ascii && self.latin1.binary_search(&property.line).is_ok()
    }

    /// The effective properties, in file order: the last occurrence of each name.
    pub fn counting(&self) -> impl Iterator<Item = &Property> {
        self.with_successors().filter(|(_, later)| later.is_none()).map(|(property, _)| property)
    }

    /// The overridden properties, each with the number of the line that overrides it.
    pub fn duplicates(&self) -> impl Iterator<Item = (&Property, u32)> {
        self.with_successors().filter_map(|(property, later)| Some((property, later?)))
    }

    pub fn place(&self, line: u32) -> Place {
        Place::File { file: Arc::clone(&self.file), line }
    }

    /// Pairs each property with the line number of the last property that has the same name, or
    /// with `None` if the property is itself the last one.
    fn with_successors(&self) -> impl Iterator<Item = (&Property, Option<u32>)> {
        let last: BTreeMap<&str, u32> = self
            .properties
            .iter()
            .map(|property| (property.name.as_str(), property.line))
            .collect_tree();
        self.properties.iter().map(move |property| {
            let line = last[property.name.as_str()];
            (property, (line != property.line).then_some(line))
        })
    }
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\x0c')
}

/// Yields the lines that hold properties, with their numbers. Continuation lines are joined;
/// escapes are not decoded.
fn logical_lines(text: &str) -> impl Iterator<Item = (u32, String)> {
    let mut lines = natural_lines(text).zip(1..).peekable();
    core::iter::from_fn(move || {
        'logical: loop {
            let (line, number) = lines.next()?;
            let line = line.trim_start_matches(is_blank);
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            let mut joined = line.to_owned();
            while ends_in_escape(&joined) {
                joined.pop();
                // A line with only a backslash continues nothing: as in Java, parse the next line
                // as a new logical line.
                if joined.is_empty() && lines.peek().is_some() {
                    continue 'logical;
                }
                let Some((line, _)) = lines.next() else { break };
                joined.push_str(line.trim_start_matches(is_blank));
            }
            return Some((number, joined));
        }
    })
}

/// Splits `text` at `\n`, `\r` or `\r\n`, as Java does.
fn natural_lines(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(text);
    core::iter::from_fn(move || {
        let text = rest?;
        let Some(end) = text.find(['\n', '\r']) else {
            rest = None;
            return Some(text);
        };
        let terminator = if text[end..].starts_with("\r\n") { 2 } else { 1 };
        rest = Some(&text[end + terminator..]);
        Some(&text[..end])
    })
}

fn ends_in_escape(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Splits a line into name and value, dropping the separator.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let is_end = |(_, character): &(usize, char)| {
        let ends = !escaped && (matches!(character, '=' | ':') || is_blank(*character));
        escaped = *character == '\\' && !escaped;
        ends
    };
    let end = line.char_indices().find(is_end).map_or(line.len(), |(index, _)| index);
    let (name, rest) = line.split_at(end);
    let rest = rest.trim_start_matches(is_blank);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (name, value.trim_start_matches(is_blank))
}

/// Decodes backslash escapes.
fn unescape(text: &str) -> Result<String, String> {
    let mut result = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character != '\\' {
            result.push(character);
            continue;
        }
        result.push(match characters.next() {
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\x0c',
            Some('u') => unicode(&mut characters)?,
            Some(other) => other,
            None => break,
        });
    }
    Ok(result)
}

/// Decodes the digits after `\u`. A surrogate pair consumes a second `\u` escape.
fn unicode(characters: &mut Chars<'_>) -> Result<char, String> {
    let first = unit(characters)?;
    let is_high_half = (0xd800..0xdc00).contains(&first);
    let character = if is_high_half && characters.as_str().starts_with("\\u") {
        characters.nth(1);
        let second = unit(characters)?;
        char::decode_utf16([first, second]).next().and_then(Result::ok)
    } else {
        char::from_u32(first.into())
    };
    character.ok_or_else(|| format!("\\u{first:04x} is one half of a pair"))
}

fn unit(characters: &mut Chars<'_>) -> Result<u16, String> {
    let digits: String = characters.by_ref().take(4).collect();
    let complete = digits.len() == 4 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    complete
        .then(|| u16::from_str_radix(&digits, 16).ok())
        .flatten()
        .ok_or_else(|| "\\u without four hexadecimal digits after it".to_owned())
}

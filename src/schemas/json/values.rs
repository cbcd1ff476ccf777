//! JSON values: their types, their arithmetic, and their text in messages.

use core::cmp::Ordering;

use serde::de::IgnoredAny;
use serde_json::{Number, Value};

use crate::DEPTH_MAX;
use crate::ordered::OrderedJson;

/// A set of the bits below. Each value has exactly one.
pub(super) type JsonTypes = u8;

pub(super) const NULL: JsonTypes = 1;
pub(super) const BOOLEAN: JsonTypes = 2;
pub(super) const INTEGER: JsonTypes = 4;
pub(super) const FRACTION: JsonTypes = 8;
pub(super) const STRING: JsonTypes = 16;
pub(super) const ARRAY: JsonTypes = 32;
pub(super) const OBJECT: JsonTypes = 64;
pub(super) const NUMBER: JsonTypes = INTEGER | FRACTION;
pub(super) const ALL_TYPES: JsonTypes = 127;

pub(super) const TYPE_NAMES: [(&str, JsonTypes); 7] = [
    ("object", OBJECT),
    ("array", ARRAY),
    ("string", STRING),
    ("number", FRACTION),
    ("integer", INTEGER),
    ("boolean", BOOLEAN),
    ("null", NULL),
];

pub(super) fn type_named(name: &str) -> Option<JsonTypes> {
    let bit = TYPE_NAMES.iter().find(|it| it.0 == name)?.1;
    Some(if bit == FRACTION { NUMBER } else { bit })
}

pub(super) fn type_names(types: JsonTypes) -> Vec<&'static str> {
    let types = if types & FRACTION == 0 { types } else { types & !INTEGER };
    TYPE_NAMES.iter().filter(|it| it.1 & types != 0).map(|it| it.0).collect()
}

pub(super) fn type_of(value: &Value) -> JsonTypes {
    match value {
        Value::Null => NULL,
        Value::Bool(_) => BOOLEAN,
        Value::Number(number) if float(number).fract() == 0.0 => INTEGER,
        Value::Number(_) => FRACTION,
        Value::String(_) => STRING,
        Value::Array(_) => ARRAY,
        Value::Object(_) => OBJECT,
    }
}

/// Values that JSON Schema calls equal, such as `1` and `1.0`, get the same form and text.
pub(super) fn canonical(json: &OrderedJson) -> Value {
    match json {
        OrderedJson::Null => Value::Null,
        OrderedJson::Bool(value) => Value::Bool(*value),
        OrderedJson::Number(digits) => {
            let near = digits.parse().unwrap_or(0.0_f64).clamp(f64::MIN, f64::MAX);
            let whole = digits.parse().ok().or((near.fract() == 0.0).then_some(near as i128));
            whole.and_then(Number::from_i128).map_or(near.into(), Value::Number)
        }
        OrderedJson::String(text) => text.as_str().into(),
        OrderedJson::Array(items) => items.iter().map(canonical).collect(),
        OrderedJson::Object(members) => {
            members.iter().map(|(key, value)| (key.clone(), canonical(value))).collect()
        }
    }
}

pub(super) fn float(number: &Number) -> f64 {
    number.as_f64().unwrap_or_default()
}

pub(super) fn order(one: &Number, other: &Number) -> Ordering {
    let whole = |it: &Number| it.as_i128().unwrap_or(float(it) as i128);
    float(one).total_cmp(&float(other)).then(whole(one).cmp(&whole(other)))
}

/// The magnitude as digits and a power of ten.
pub(super) fn decimal(number: &Number) -> (u128, i32) {
    if let Some(whole) = number.as_i128() {
        return (whole.unsigned_abs(), 0);
    }
    let text = format!("{:e}", float(number).abs());
    let (digits, power) = text.split_once('e').unwrap_or_default();
    let digits = digits.replace('.', "");
    (digits.parse().unwrap_or(0), power.parse().unwrap_or(0) + 1 - digits.len() as i32)
}

/// Divides in decimal, since 0.3 is not a multiple of 0.1 in binary.
pub(super) fn is_multiple(number: &Number, factor: &Number) -> bool {
    let ((digits, power), (divisor, divisor_power)) = (decimal(number), decimal(factor));
    let divisor = (power..divisor_power).fold(divisor, |it, _| it.saturating_mul(10));
    divisor != 0 && (divisor_power..power).fold(digits % divisor, |it, _| it * 10 % divisor) == 0
}

/// A user's text for a message: short, and without control characters.
pub(super) fn excerpt(text: &str) -> String {
    const CHARS_MAX: usize = 200;
    let mut chars = text.chars().map(|it| if it.is_control() { '\u{fffd}' } else { it });
    let start: String = chars.by_ref().take(CHARS_MAX).collect();
    if chars.next().is_some() { start + "..." } else { start }
}

/// Names the place of a path such as `.lines[].price`.
pub(super) fn place_name(path: &str) -> String {
    match path.strip_prefix('.') {
        Some(path) => format!("property '{path}'"),
        None if path.is_empty() => "the top level".to_owned(),
        None => format!("item '{path}'"),
    }
}

/// Removes white space and needless escapes. It builds no tree, which could take 40 times the
/// memory of the text.
pub(super) fn one_line(data: &[u8]) -> Result<String, String> {
    let mut rest = str::from_utf8(data).map_err(|error| format!("invalid JSON: {error}"))?;
    serde_json::from_str::<IgnoredAny>(rest).map_err(|error| format!("invalid JSON: {error}"))?;
    let (mut line, mut depth) = (String::with_capacity(rest.len()), 0_usize);
    while let Some(first) = rest.chars().next() {
        let mut length = first.len_utf8();
        match first {
            '"' => {
                let mut stream = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
                stream.next();
                length = stream.byte_offset().max(length);
            }
            '[' | '{' if depth == DEPTH_MAX => {
                return Err(format!("the record is nested deeper than {DEPTH_MAX} levels"));
            }
            '[' | '{' => depth += 1,
            ']' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        let token;
        (token, rest) = rest.split_at(length);
        match token.contains('\\').then(|| serde_json::from_str::<Value>(token)) {
            Some(Ok(text)) => line.push_str(&text.to_string()),
            _ => line.push_str(token.trim_ascii()),
        }
    }
    Ok(line)
}

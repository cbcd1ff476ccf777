//! Regular expressions of JavaScript and Java, translated for Rust's linear-time engine.

use core::iter::Peekable;
use core::str::Chars;
use std::collections::BTreeMap;

use regex::{Regex, RegexBuilder};

use super::WorkAllowance;

const PATTERN_BYTES_MAX: usize = 4096;
/// The unit of the size of compiled patterns.
const UNIT_BYTES: usize = 16 << 10;
/// Limit on all patterns of a `PatternCache`, including failed attempts to compile them.
pub(super) const UNITS_MAX: usize = 2048;
const SPACES: &str = r"\t-\r\p{Zs}\u2028\u2029\uFEFF";

pub(super) enum PatternFault {
    /// No dialect accepts the pattern.
    Invalid(&'static str),
    Unsupported,
}

/// Expressions, each with whether it must match. Look-ahead directly after a leading `^` becomes
/// an expression of its own. Rust's engine refuses any other look-around.
pub(super) fn translate(pattern: &str) -> Result<Vec<(String, bool)>, PatternFault> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(PatternFault::Unsupported);
    }
    let (mut terms, mut out, mut depth) = (Vec::new(), String::new(), 0_usize);
    let mut chars = pattern.chars().peekable();
    while let Some(next) = chars.next() {
        match next {
            '\\' => out += &translate_escape(&mut chars)?,
            '[' => out += &translate_class(&mut chars)?,
            '*' | '+' | '?' if out.is_empty() => {
                return Err(PatternFault::Invalid("it starts with a repetition"));
            }
            '|' if depth == 0 && !terms.is_empty() => return Err(PatternFault::Unsupported),
            '(' => {
                // Other flags change the syntax, or hide costly case folding from `compile`.
                let start: String = chars.clone().take(3).collect();
                let known = ["?:", "?=", "?!", "?<", "?P<", "?i)", "?i:", "?s)", "?s:"];
                if start.starts_with('?') && !known.iter().any(|it| start.starts_with(it)) {
                    return Err(PatternFault::Unsupported);
                }
                depth += 1;
                out.push('(');
            }
            ')' => {
                depth = depth.checked_sub(1).ok_or(PatternFault::Invalid("a ')' has no '('"))?;
                out.push(')');
                let ahead = out.strip_prefix("^(?=").or(out.strip_prefix("^(?!"));
                let is_repeated = matches!(chars.peek(), Some('*' | '+' | '?' | '{'));
                if let Some(ahead) = ahead.filter(|_| depth == 0) {
                    if is_repeated {
                        return Err(PatternFault::Unsupported);
                    }
                    terms.push((format!("^(?:{ahead}"), out.starts_with("^(?=")));
                    out.truncate(1);
                }
            }
            other => out.push(other),
        }
    }
    if depth > 0 {
        return Err(PatternFault::Invalid("a '(' is not closed"));
    }
    terms.push((out, true));
    Ok(terms)
}

/// Leaves no `\d`, `\w` or `\s`, for each of which `boon` would parse the whole pattern again.
fn translate_escape(chars: &mut Peekable<Chars<'_>>) -> Result<String, PatternFault> {
    let letter = chars.next().ok_or(PatternFault::Invalid("it ends with a backslash"))?;
    let negation = if letter.is_ascii_uppercase() { "^" } else { "" };
    Ok(match letter {
        'd' | 'D' => format!("[{negation}0-9]"),
        'w' | 'W' => format!("[{negation}0-9A-Za-z_]"),
        's' | 'S' => format!("[{negation}{SPACES}]"),
        'b' => r"(?-u:\b)".to_owned(),
        't' | 'n' | 'r' | 'f' | 'v' | 'x' | 'u' | 'p' | 'P' | 'A' | 'z' => format!("\\{letter}"),
        _ if letter.is_ascii_alphanumeric() => return Err(PatternFault::Unsupported),
        _ => regex::escape(&letter.to_string()),
    })
}

fn translate_class(chars: &mut Peekable<Chars<'_>>) -> Result<String, PatternFault> {
    let mut out = String::from("[");
    loop {
        let next = chars.next().ok_or(PatternFault::Invalid("a '[' is not closed"))?;
        match (next, chars.peek().copied()) {
            // The dialects disagree about these.
            (']', _) if out == "[" || out == "[^" => return Err(PatternFault::Unsupported),
            ('&', Some('&')) | ('-', Some('-')) | ('[', Some(':')) | ('\\', Some('b')) => {
                return Err(PatternFault::Unsupported);
            }
            (']', _) => return Ok(out + "]"),
            ('\\', _) => out += &translate_escape(chars)?,
            ('-', Some('\\')) if chars.clone().nth(1).is_some_and(|it| "dDwWsS".contains(it)) => {
                out += r"\-";
            }
            ('[' | '~', _) => out.extend(['\\', next]),
            _ => out.push(next),
        }
    }
}

/// Whether the patterns demand different first letters, as `^s_` and `^i_` do.
pub(super) fn are_disjoint(one: &str, other: &str) -> bool {
    fn prefix(pattern: &str) -> &[u8] {
        let rest =
            pattern.strip_prefix('^').filter(|it| !it.contains('|')).unwrap_or("").as_bytes();
        let is_literal = |it: &&u8| it.is_ascii_alphanumeric() || b"_-:/@".contains(it);
        let length = rest.iter().take_while(is_literal).count();
        let is_last_optional = matches!(rest.get(length), Some(b'*' | b'?' | b'{' | b'+'));
        &rest[..length.saturating_sub(is_last_optional.into())]
    }
    prefix(one).iter().zip(prefix(other)).any(|(one, other)| one != other)
}

pub(super) struct CompiledPattern {
    pub(super) terms: Vec<(Regex, bool)>,
    pub(super) units: usize,
}

impl CompiledPattern {
    pub(super) fn matches(&self, text: &str) -> bool {
        self.terms.iter().all(|(regex, must_match)| regex.is_match(text) == *must_match)
    }

    /// In the worst case, a search visits the whole automaton for each byte.
    pub(super) fn steps(&self, text: &str) -> usize {
        self.units * (1 + text.len())
    }
}

pub(super) struct PatternCache {
    compiled: BTreeMap<String, Option<CompiledPattern>>,
    units: WorkAllowance,
}

impl PatternCache {
    pub(super) fn new() -> Self {
        Self { compiled: BTreeMap::new(), units: WorkAllowance(UNITS_MAX) }
    }

    pub(super) fn get(&self, pattern: &str) -> Option<&CompiledPattern> {
        self.compiled.get(pattern)?.as_ref()
    }

    /// Returns `None` if the pattern is unsupported or exceeds a limit.
    pub(super) fn add(&mut self, pattern: &str) -> Option<&CompiledPattern> {
        if !self.compiled.contains_key(pattern) {
            let compiled = self.compile(pattern);
            self.compiled.insert(pattern.to_owned(), compiled);
        }
        self.get(pattern)
    }

    fn compile(&mut self, pattern: &str) -> Option<CompiledPattern> {
        let (mut terms, units_before) = (Vec::new(), self.units.0);
        for (text, must_match) in translate(pattern).ok()? {
            // Classes are expanded and case-folded before the size limit applies.
            let classes = ["[", r"\p", r"\P"].iter().flat_map(|it| text.matches(it)).count();
            let parsing = if text.contains("(?i") { classes * 8 } else { classes / 16 };
            let mut sizes = [1, 4, 16, 128].into_iter();
            let regex = loop {
                let units = sizes.next()?;
                self.units.spend(units + parsing).ok()?;
                let bytes = units * UNIT_BYTES;
                let mut builder = RegexBuilder::new(&text);
                match builder.size_limit(bytes).dfa_size_limit(bytes).nest_limit(64).build() {
                    Err(regex::Error::CompiledTooBig(_)) => {}
                    built => break built.ok()?,
                }
            };
            terms.push((regex, must_match));
        }
        Some(CompiledPattern { terms, units: units_before - self.units.0 })
    }
}

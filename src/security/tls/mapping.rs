//! `ssl.principal.mapping.rules`: `DEFAULT` or `RULE:pattern/replacement/[LU]`, separated by
//! commas. Patterns and replacements have Java's syntax.

use core::iter::Peekable;
use core::str::Chars;

use regex::{Captures, Regex, RegexBuilder};

use crate::SecurityError;

const SYNTAX: &str = "expected DEFAULT or RULE:pattern/replacement/, with an optional L or U at \
    the end and commas between rules";
/// Limit on the memory of one compiled pattern.
const PATTERN_BYTES_MAX: usize = 1 << 20;
/// The Kelvin sign and the long s, which `(?i)`, `L` or `U` would take for the ASCII letters k and s.
const FOLDED_TO_ASCII: [char; 2] = ['\u{212a}', '\u{17f}'];

type CaseChange = fn(&str) -> String;

#[derive(Debug)]
pub struct MappingRules(Vec<MappingRule>);

#[derive(Debug)]
enum MappingRule {
    Default,
    Rewrite {
        /// The pattern, anchored at both ends. It decides whether the rule applies.
        whole: Regex,
        pattern: Regex,
        replacement: Vec<ReplacementPart>,
        case: Option<CaseChange>,
    },
}

#[derive(Debug)]
enum ReplacementPart {
    Literal(char),
    Group(usize),
}

impl MappingRules {
    /// # Errors
    /// A rule is malformed, or its pattern needs look-around or back-references.
    pub fn parse(text: &str) -> Result<Self, SecurityError> {
        let mut rules = Vec::new();
        let mut rest = text;
        loop {
            rest = rest.trim_start_matches(|it: char| it == ',' || it.is_whitespace());
            if rest.is_empty() {
                return Ok(Self(rules));
            }
            let invalid = |problem: &str| {
                SecurityError(format!("rule {} is invalid: {problem}", rules.len() + 1))
            };
            let (rule, after) = MappingRule::parse(rest).map_err(|problem| invalid(&problem))?;
            rest = after.trim_start();
            if !rest.is_empty() && !rest.starts_with(',') {
                return Err(invalid(&format!("{rest:?} follows it: {SYNTAX}")));
            }
            rules.push(rule);
        }
    }

    /// The user name by the first rule that matches the whole subject. A subject that a rule
    /// could confuse with another one has no name.
    pub fn apply(&self, subject: &str) -> Option<String> {
        let name = self.0.iter().find_map(|rule| rule.apply(subject))?;
        (name == subject || !subject.contains(FOLDED_TO_ASCII)).then_some(name)
    }
}

impl MappingRule {
    /// Parses the rule at the start of `text`, and returns the remaining text.
    fn parse(text: &str) -> Result<(Self, &str), String> {
        if let Some(rest) = text.strip_prefix("DEFAULT") {
            return Ok((Self::Default, rest));
        }
        let (source, rest) = text.strip_prefix("RULE:").and_then(until_slash).ok_or(SYNTAX)?;
        let (replacement, rest) = until_slash(rest).ok_or(SYNTAX)?;
        let (case, rest): (Option<CaseChange>, _) = match rest.split_at_checked(1) {
            Some(("L", rest)) => (Some(str::to_lowercase), rest),
            Some(("U", rest)) => (Some(str::to_uppercase), rest),
            _ => (None, rest),
        };
        let compile = |pattern: &str| {
            RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build().map_err(|error| {
                let error = error.to_string();
                let cause = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
                format!("the pattern {source:?} cannot be used: {cause}")
            })
        };
        let translated = translate(source);
        let pattern = compile(&translated)?;
        let whole = compile(&format!(r"\A(?:{translated})\z"))?;
        let replacement = parse_replacement(replacement, &pattern)?;
        Ok((Self::Rewrite { whole, pattern, replacement, case }, rest))
    }

    fn apply(&self, subject: &str) -> Option<String> {
        let Self::Rewrite { whole, pattern, replacement, case } = self else {
            return Some(subject.to_owned());
        };
        if !whole.is_match(subject) {
            return None;
        }
        // Kafka replaces every match, as Java's `replaceAll` finds them. Unlike `Regex::replace_all`
        // that includes an empty match directly after another match.
        let mut name = String::new();
        let (mut copied, mut from) = (0, 0);
        while let Some(groups) = pattern.captures_at(subject, from) {
            let found = groups.get(0)?;
            name.push_str(&subject[copied..found.start()]);
            expand(replacement, &groups, &mut name);
            (copied, from) = (found.end(), found.end());
            if found.is_empty() {
                let Some(next) = subject[from..].chars().next() else { break };
                from += next.len_utf8();
            }
        }
        name.push_str(&subject[copied..]);
        Some(case.map(|change| change(&name)).unwrap_or(name))
    }
}

fn expand(replacement: &[ReplacementPart], groups: &Captures<'_>, name: &mut String) {
    for part in replacement {
        match part {
            ReplacementPart::Literal(character) => name.push(*character),
            ReplacementPart::Group(index) => name.extend(groups.get(*index).map(|it| it.as_str())),
        }
    }
}

/// Splits at the first slash that no backslash escapes.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.char_indices();
    loop {
        match characters.next()? {
            (index, '/') => return Some((&text[..index], &text[index + 1..])),
            (_, '\\') => _ = characters.next(),
            _ => {}
        }
    }
}

fn parse_replacement(text: &str, pattern: &Regex) -> Result<Vec<ReplacementPart>, String> {
    let groups = pattern.captures_len() - 1;
    let invalid = || format!("a $ in the replacement {text:?} names no group: write \\$ for a $");
    let digit = |character: &char| character.to_digit(10).map(|it| it as usize);
    let mut parts = Vec::new();
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        parts.push(match character {
            '\\' => ReplacementPart::Literal(characters.next().ok_or(SYNTAX)?),
            '$' if characters.next_if_eq(&'{').is_some() => {
                let name: String = characters.by_ref().take_while(|it| *it != '}').collect();
                let index = pattern.capture_names().position(|it| it == Some(&name));
                ReplacementPart::Group(index.ok_or_else(invalid)?)
            }
            '$' => match characters.peek().and_then(digit) {
                Some(first) if first <= groups => {
                    // Further digits belong to the number as long as such a group exists.
                    let mut index = 0;
                    while let Some(next) = characters.peek().and_then(digit)
                        && index * 10 + next <= groups
                    {
                        index = index * 10 + next;
                        characters.next();
                    }
                    ReplacementPart::Group(index)
                }
                // Kafka keeps a reference to a missing group as text.
                Some(_) if groups > 0 => ReplacementPart::Literal('$'),
                _ => return Err(invalid()),
            },
            other => ReplacementPart::Literal(other),
        });
    }
    Ok(parts)
}

/// Rewrites the escapes that mean something else in Java than in the `regex` crate.
fn translate(pattern: &str) -> String {
    let mut translated = String::new();
    let mut characters = pattern.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\\' => translated.push_str(&translate_escape(&mut characters)),
            other => translated.push(other),
        }
    }
    translated
}

fn translate_escape(characters: &mut Peekable<Chars<'_>>) -> String {
    let class =
        |name: &str, is_negated: bool| format!("[[:{}{name}:]]", if is_negated { "^" } else { "" });
    let Some(letter) = characters.next() else { return "\\".to_owned() };
    match letter {
        // Java's predefined classes have only ASCII characters.
        'd' | 'D' => class("digit", letter == 'D'),
        's' | 'S' => class("space", letter == 'S'),
        'w' | 'W' => class("word", letter == 'W'),
        'p' | 'P' if characters.next_if_eq(&'{').is_some() => {
            let name: String = characters.by_ref().take_while(|it| *it != '}').collect();
            match name.as_str() {
                "Alnum" | "Alpha" | "ASCII" | "Blank" | "Cntrl" | "Digit" | "Graph" | "Lower"
                | "Print" | "Punct" | "Space" | "Upper" | "XDigit" => {
                    class(&name.to_lowercase(), letter == 'P')
                }
                _ => format!("\\{letter}{{{name}}}"),
            }
        }
        'Q' => {
            let mut quoted = String::new();
            while let Some(character) = characters.next() {
                if character == '\\' && characters.next_if_eq(&'E').is_some() {
                    break;
                }
                quoted.push(character);
            }
            regex::escape(&quoted)
        }
        'Z' => r"\z".to_owned(),
        _ if letter.is_ascii_alphanumeric() => format!("\\{letter}"),
        _ => regex::escape(&letter.to_string()),
    }
}

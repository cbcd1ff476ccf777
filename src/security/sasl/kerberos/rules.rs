//! `sasl.kerberos.principal.to.local.rules`: maps Kerberos principals to user names.

use regex::Regex;

use crate::sasl::shown;

const SYNTAX: &str = "expected DEFAULT or RULE:[COUNT:FORMAT](MATCH)s/FROM/TO/g/L";

#[derive(Debug)]
enum FormatPart {
    Text(String),
    /// 0 is the realm, 1 the user or service, 2 the host.
    Component(usize),
}

#[derive(Debug)]
struct NameSubstitution {
    from: Regex,
    /// In the syntax of the regex crate.
    to: String,
    /// 0 replaces all matches.
    count: usize,
}

#[derive(Debug)]
enum NameRule {
    Default,
    Custom {
        components: usize,
        format: Vec<FormatPart>,
        filter: Option<Regex>,
        substitution: Option<NameSubstitution>,
        case: Option<fn(&str) -> String>,
    },
}

#[derive(Debug)]
pub struct NameRules {
    rules: Vec<NameRule>,
    default_realm: String,
}

impl NameRules {
    /// # Errors
    /// A rule is malformed, or its pattern uses look-around or back-references.
    pub fn parse<'a>(
        rules: impl Iterator<Item = &'a str>,
        default_realm: &str,
    ) -> Result<Self, String> {
        let rules = rules.map(|it| parse_rule(it).map_err(|problem| format!("{it}: {problem}")));
        Ok(Self { rules: rules.collect::<Result<_, _>>()?, default_realm: default_realm.into() })
    }

    /// Applies the first rule that matches.
    ///
    /// # Errors
    /// No rule matches, or the result is not a simple name.
    pub fn short_name(&self, principal: &str) -> Result<String, String> {
        let Some((name, realm)) = principal.split_once('@') else { return Ok(principal.into()) };
        let parts: Vec<_> = [realm].into_iter().chain(name.split('/')).collect();
        // An escaped separator would let a user pose as a service, or as one of another realm.
        if parts.len() > 3 || realm.contains(['/', '@']) || principal.contains('\\') {
            return Err("the Kerberos principal is not of the form NAME[/HOST]@REALM".to_owned());
        }
        match self.rules.iter().find_map(|rule| rule.apply(&parts, &self.default_realm)) {
            Some(name) if !name.is_empty() && !name.contains(['/', '@']) => Ok(name),
            Some(name) => Err(format!(
                "sasl.kerberos.principal.to.local.rules gives {:?}, which is not a simple name",
                shown(&name)
            )),
            None => Err(format!(
                "no rule of sasl.kerberos.principal.to.local.rules applies (default realm {})",
                self.default_realm
            )),
        }
    }
}

impl NameRule {
    fn apply(&self, parts: &[&str], default_realm: &str) -> Option<String> {
        let Self::Custom { components, format, filter, substitution, case } = self else {
            return (parts[0] == default_realm).then(|| parts[1].to_owned());
        };
        if parts.len() - 1 != *components {
            return None;
        }
        let texts = format.iter().map(|part| match part {
            FormatPart::Text(text) => text.as_str(),
            FormatPart::Component(index) => parts[*index],
        });
        let mut name: String = texts.collect();
        if filter.as_ref().is_some_and(|filter| !filter.is_match(&name)) {
            return None;
        }
        if let Some(NameSubstitution { from, to, count }) = substitution {
            name = from.replacen(&name, *count, to).into_owned();
        }
        Some(case.map(|change| change(&name)).unwrap_or(name))
    }
}

fn parse_rule(text: &str) -> Result<NameRule, String> {
    if text == "DEFAULT" {
        return Ok(NameRule::Default);
    }
    let (count, rest) =
        text.strip_prefix("RULE:[").and_then(|it| it.split_once(':')).ok_or(SYNTAX)?;
    let components = count.parse().map_err(|_| SYNTAX)?;
    let (format, mut rest) = rest.split_once(']').ok_or(SYNTAX)?;
    let (mut filter, mut substitution) = (None, None);
    if let Some((pattern, after)) = rest.strip_prefix('(').and_then(|it| it.split_once(')')) {
        (filter, rest) = (Some(compile(&format!("^(?:{pattern})$"))?), after);
    }
    if let Some(operands) = rest.strip_prefix("s/") {
        let (from, operands) = operands.split_once('/').ok_or(SYNTAX)?;
        let (to, flags) = operands.split_once('/').ok_or(SYNTAX)?;
        let from = compile(from)?;
        let to = replacement(to, from.captures_len())?;
        let count = usize::from(!flags.starts_with('g'));
        substitution = Some(NameSubstitution { from, to, count });
        rest = flags.strip_prefix('g').unwrap_or(flags);
    }
    let case: Option<fn(&str) -> String> = match rest.strip_prefix('/').unwrap_or(rest) {
        "" => None,
        "L" => Some(str::to_lowercase),
        "U" => Some(str::to_uppercase),
        _ => return Err(SYNTAX.to_owned()),
    };
    let format = parse_format(format, components)?;
    Ok(NameRule::Custom { components, format, filter, substitution, case })
}

fn compile(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| {
        let text = error.to_string();
        text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })
}

fn parse_format(format: &str, components: usize) -> Result<Vec<FormatPart>, String> {
    let mut pieces = format.split('$');
    let mut parts = vec![FormatPart::Text(pieces.next().unwrap_or_default().to_owned())];
    for piece in pieces {
        let text = piece.trim_start_matches(|it: char| it.is_ascii_digit());
        let index = piece[..piece.len() - text.len()].parse().ok().filter(|it| *it <= components);
        let index = index.ok_or_else(|| format!("the format may use $0 to ${components}"))?;
        parts.extend([FormatPart::Component(index), FormatPart::Text(text.to_owned())]);
    }
    Ok(parts)
}

/// Translates Java's replacement text, in which `$1x` is group 1 and `\` quotes a character.
fn replacement(java: &str, groups: usize) -> Result<String, String> {
    let (mut text, mut rest) = (String::new(), java.chars().peekable());
    while let Some(next) = rest.next() {
        match next {
            '\\' => match rest.next() {
                Some('$') => text += "$$",
                quoted => text.extend(quoted),
            },
            '$' if rest.peek() == Some(&'{') => text.push('$'),
            '$' => {
                let mut group = None;
                while let Some(digit) = rest.peek().and_then(|it| it.to_digit(10)) {
                    let longer = group.unwrap_or(0) * 10 + digit as usize;
                    if longer >= groups {
                        break;
                    }
                    group = Some(longer);
                    rest.next();
                }
                text += &format!("${{{}}}", group.ok_or("a $ in the replacement names no group")?);
            }
            other => text.push(other),
        }
    }
    Ok(text)
}

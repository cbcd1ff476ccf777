//! A YAML document as a tree whose nodes know their lines, for errors that name them.

use core::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::Spanned;

use crate::config::nearest;

#[derive(Debug)]
pub(super) struct YamlNode {
    /// The name under which the node or its list stands.
    pub(super) name: String,
    line: u64,
    content: YamlContent,
}

#[derive(Debug)]
enum YamlContent {
    Empty,
    Text(String),
    List(Vec<YamlNode>),
    Map(Vec<YamlNode>),
}

/// The error starts with the line.
pub(super) type Parsed<T> = Result<T, String>;

/// Says that `name` is not among the `known` names of a `kind`, and suggests the nearest.
pub(super) fn unknown(kind: &str, name: &str, known: &[&str]) -> String {
    let all = || known.iter().copied();
    match nearest(name, all()).or_else(|| nearest(&name.to_lowercase(), all())) {
        Some(near) => format!("unknown {kind} {name:?}: did you mean {near}?"),
        None => format!("unknown {kind} {name:?}: expected one of {}", known.join(", ")),
    }
}

impl YamlNode {
    pub(super) fn parse(text: &str) -> Parsed<Self> {
        // Text copied from a web page may contain non-breaking spaces, which are not YAML whitespace.
        let text = text.replace('\u{a0}', " ");
        let options = serde_saphyr::options! { strict_booleans: true };
        let content = serde_saphyr::from_str_with_options(&text, options);
        Ok(Self { name: String::new(), line: 1, content: content.map_err(|it| it.to_string())? })
    }

    pub(super) fn problem(&self, problem: impl fmt::Display) -> String {
        format!("line {}: {problem}", self.line)
    }

    pub(super) fn invalid(&self, problem: impl fmt::Display) -> String {
        let colon = if self.name.is_empty() { "" } else { ": " };
        self.problem(format!("{}{colon}{problem}", self.name.escape_debug()))
    }

    pub(super) fn text(&self) -> Parsed<&str> {
        match &self.content {
            YamlContent::Text(text) => Ok(text),
            _ => Err(self.invalid("expected one value")),
        }
    }

    pub(super) fn read<T, E: fmt::Display>(
        &self,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Parsed<T> {
        let text = self.text()?;
        parse(text).map_err(|error| self.invalid(format!("{text:?}: {error}")))
    }

    /// Returns the items of a list. Another value counts as a list of one.
    pub(super) fn items(&self) -> &[Self] {
        match &self.content {
            YamlContent::List(items) => items,
            YamlContent::Empty => &[],
            _ => core::slice::from_ref(self),
        }
    }

    pub(super) fn entries(&self) -> Parsed<&[Self]> {
        match &self.content {
            YamlContent::Map(entries) => Ok(entries),
            YamlContent::Empty => Ok(&[]),
            _ => Err(self.invalid("expected lines of NAME: VALUE")),
        }
    }

    /// Like [`YamlNode::entries`], but fails for a name that is not `known`.
    pub(super) fn only(&self, kind: &str, known: &[&str]) -> Parsed<&[Self]> {
        match self.entries()?.iter().find(|it| !known.contains(&&*it.name)) {
            Some(other) => Err(other.problem(unknown(kind, &other.name, known))),
            None => self.entries(),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        self.entries().ok()?.iter().find(|it| it.name == name)
    }

    pub(super) fn required(&self, name: &str) -> Parsed<&Self> {
        self.get(name).ok_or_else(|| self.invalid(format!("{name} is missing")))
    }

    pub(super) fn optional<T, E: fmt::Display>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Parsed<Option<T>> {
        self.get(name).map(|it| it.read(parse)).transpose()
    }

    pub(super) fn list(&self, name: &str) -> &[Self] {
        self.get(name).map_or(&[], Self::items)
    }
}

impl<'de> Deserialize<'de> for YamlContent {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ContentVisitor)
    }
}

struct ContentVisitor;

macro_rules! as_text {
    ($($method:ident: $kind:ty),*) => {$(
        fn $method<E>(self, value: $kind) -> Result<YamlContent, E> {
            Ok(YamlContent::Text(value.to_string()))
        }
    )*};
}

impl<'de> Visitor<'de> for ContentVisitor {
    type Value = YamlContent;

    as_text!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a value, a list or a map")
    }

    fn visit_unit<E>(self) -> Result<YamlContent, E> {
        Ok(YamlContent::Empty)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<YamlContent, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element::<Spanned<YamlContent>>()? {
            items.push(YamlNode {
                name: String::new(),
                line: item.referenced.line(),
                content: item.value,
            });
        }
        Ok(YamlContent::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<YamlContent, A::Error> {
        let mut entries = Vec::new();
        while let Some((name, mut content)) = map.next_entry::<Spanned<String>, YamlContent>()? {
            if let YamlContent::List(items) = &mut content {
                items.iter_mut().for_each(|it| it.name.clone_from(&name.value));
            }
            entries.push(YamlNode { line: name.referenced.line(), name: name.value, content });
        }
        Ok(YamlContent::Map(entries))
    }
}

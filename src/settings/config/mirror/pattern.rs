//! The regular expressions that select a mirror's topics and groups.

use std::collections::BTreeSet;

use regex::{Regex, RegexBuilder};

/// Every shard compiles each pattern, and the time of a match grows with this size.
const COMPILED_BYTES_MAX: usize = 2 << 20;

/// Matches whole names.
#[derive(Clone, Debug)]
pub(super) struct MirrorPattern {
    text: String,
    /// The names of a pattern that only lists names. A lookup is much faster than a match against
    /// thousands of alternatives.
    listed: BTreeSet<String>,
    regex: Option<Regex>,
}

impl PartialEq for MirrorPattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for MirrorPattern {}

impl MirrorPattern {
    /// An invalid pattern matches nothing.
    pub(super) fn new(text: &str) -> Self {
        let listed = listed_names(text);
        let regex = listed.is_none().then(|| compile(&anchored(text)).ok()).flatten();
        Self { text: text.to_owned(), listed: listed.unwrap_or_default(), regex }
    }

    pub(super) fn check(text: &str) -> Result<(), &'static str> {
        if listed_names(text).is_some() {
            return Ok(());
        }
        // The text must be valid by itself: `a)|(b` would escape from the anchors.
        compile(text).and_then(|_| compile(&anchored(text))).map(drop)
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        self.listed.contains(name) || self.regex.as_ref().is_some_and(|it| it.is_match(name))
    }
}

fn anchored(text: &str) -> String {
    format!("^(?:{text})$")
}

fn compile(text: &str) -> Result<Regex, &'static str> {
    RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).build().map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => {
            "the regular expression is too large: use fewer repetitions"
        }
        _ => "expected a regular expression without look-around and back-references",
    })
}

fn listed_names(text: &str) -> Option<BTreeSet<String>> {
    let bare = text.replace(r"\.", "_").replace(r"\-", "_");
    bare.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-|".contains(&it)).then(|| {
        let mut names = BTreeSet::new();
        names.extend(text.split('|').map(|it| it.replace('\\', "")));
        names
    })
}

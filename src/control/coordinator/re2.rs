//! Translates RE2 patterns, which Kafka's clients use, into the syntax of the `regex` crate.
//!
//! The translation is exact for topic names, which consist of ASCII letters, digits, `.`, `_` and
//! `-`. One placeholder represents all other characters, so that no Unicode tables are needed.

use regex::bytes::{Regex, RegexBuilder};

/// Size limit of a compiled expression. Enough for an alternation of hundreds of topic names.
const EXPRESSION_BYTES_MAX: usize = 1 << 20;
/// Placeholder for all characters that cannot occur in a topic name.
const OTHER: &str = r"\x7F";
/// Length of `[:^xdigit:]`, the longest named class.
const CLASS_BYTES_MAX: usize = 11;

/// General categories and scripts that RE2J knows and that contain no character of a topic name.
const OTHER_PROPERTIES: &str = "C Cc Cf Co Cs Lm Lo Lt M Mc Me Mn Nl No Pe Pf Pi Ps S Sc Sk Sm So \
    Z Zl Zp Zs Arabic Armenian Avestan Balinese Bamum Batak Bengali Bopomofo Brahmi Braille Buginese \
    Buhid Canadian_Aboriginal Carian Cham Cherokee Coptic Cuneiform Cypriot Cyrillic Deseret \
    Devanagari Egyptian_Hieroglyphs Ethiopic Georgian Glagolitic Gothic Greek Gujarati Gurmukhi Han \
    Hangul Hanunoo Hebrew Hiragana Imperial_Aramaic Inherited Inscriptional_Pahlavi \
    Inscriptional_Parthian Javanese Kaithi Kannada Katakana Kayah_Li Kharoshthi Khmer Lao Lepcha \
    Limbu Linear_B Lisu Lycian Lydian Malayalam Mandaic Meetei_Mayek Mongolian Myanmar New_Tai_Lue \
    Nko Ogham Ol_Chiki Old_Italic Old_Persian Old_South_Arabian Old_Turkic Oriya Osmanya Phags_Pa \
    Phoenician Rejang Runic Samaritan Saurashtra Shavian Sinhala Sundanese Syloti_Nagri Syriac \
    Tagalog Tagbanwa Tai_Le Tai_Tham Tai_Viet Tamil Telugu Thaana Thai Tibetan Tifinagh Ugaritic \
    Unknown Vai Yi";

/// Compiles an expression that must match a whole name.
///
/// # Errors
///
/// A description of why the expression is invalid.
pub fn whole(expression: &str) -> Result<Regex, String> {
    let translated = translated(expression)?;
    // Compile without the `(?:...)` wrapper first, so that a stray `)` is reported as an error.
    compile(&translated)?;
    compile(&format!(r"\A(?:{translated})\z"))
}

/// Compiles without Unicode support, because topic names are ASCII.
fn compile(expression: &str) -> Result<Regex, String> {
    let mut builder = RegexBuilder::new(expression);
    builder.unicode(false).size_limit(EXPRESSION_BYTES_MAX).build().map_err(|error| {
        let text = error.to_string();
        let problem = text.rsplit("error: ").next().unwrap_or_default();
        problem.trim_end_matches('.').to_owned()
    })
}

/// Translates an RE2 expression into the syntax of the `regex` crate.
///
/// # Errors
///
/// A Unicode property is unknown or unclosed. Other syntax errors are left for the `regex` crate to
/// report.
fn translated(expression: &str) -> Result<String, String> {
    let mut translation = Translation { rest: expression, out: String::new() };
    while !translation.rest.is_empty() {
        translation.element()?;
    }
    Ok(translation.out)
}

struct Translation<'a> {
    rest: &'a str,
    out: String,
}

impl Translation<'_> {
    fn copy(&mut self, bytes: usize) {
        let (copied, rest) = self.rest.split_at(bytes);
        self.out.push_str(copied);
        self.rest = rest;
    }

    fn element(&mut self) -> Result<(), String> {
        if let Some(quoted) = self.rest.strip_prefix(r"\Q") {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            self.out.push_str(&regex::escape(literal));
            self.rest = after;
            return Ok(());
        }
        if self.property()? {
            return Ok(());
        }
        match self.rest.as_bytes()[0] {
            b'[' => self.class()?,
            b'\\' => self.character(),
            b'{' if !is_repetition(self.rest) => self.character(),
            _ => self.copy(self.rest.chars().next().map_or(0, char::len_utf8)),
        }
        Ok(())
    }

    /// Translates a character class. RE2's classes list characters, ranges and named classes, and
    /// have no set operations. A hyphen that is not part of a range is a literal.
    fn class(&mut self) -> Result<(), String> {
        self.copy(if self.rest.starts_with("[^") { 2 } else { 1 });
        let mut is_first = true;
        while !self.rest.is_empty() && (is_first || !self.rest.starts_with(']')) {
            is_first = false;
            if let Some(bytes) = named_class(self.rest) {
                self.copy(bytes);
            } else if !self.property()? {
                self.character();
                let end = self.rest.strip_prefix('-').filter(|end| !end.is_empty());
                if end.is_some_and(|end| !end.starts_with(']')) {
                    self.copy(1);
                    self.character();
                }
            }
        }
        self.copy(self.rest.len().min(1));
        Ok(())
    }

    /// Translates a Unicode property such as `\pL` or `\P{Greek}`. Returns false if none comes
    /// next.
    fn property(&mut self) -> Result<bool, String> {
        let is_negated = self.rest.starts_with(r"\P");
        let Some(name) = self.rest.strip_prefix(r"\p").or(self.rest.strip_prefix(r"\P")) else {
            return Ok(false);
        };
        let (name, after) = match name.strip_prefix('{') {
            Some(name) => name.split_once('}').ok_or("unclosed Unicode property")?,
            None => name.split_at(name.chars().next().map_or(0, char::len_utf8)),
        };
        let inverted = name.strip_prefix('^');
        let characters = characters_of(inverted.unwrap_or(name))
            .ok_or_else(|| format!("unknown Unicode property `{name}`"))?;
        self.out.push_str(if is_negated == inverted.is_some() { "[" } else { "[^" });
        self.out.extend([OTHER, characters, "]"]);
        self.rest = after;
        Ok(true)
    }

    /// Translates one literal character, escaped or not. Other escapes are copied unchanged.
    fn character(&mut self) {
        let Some(escaped) = self.rest.strip_prefix('\\') else { return self.literal() };
        if let Some((code, after)) = numbered(escaped) {
            match code {
                ..0x7F => self.out.push_str(&format!(r"\x{code:02X}")),
                _ => self.out.push_str(OTHER),
            }
            self.rest = after;
        } else if escaped.starts_with(|letter: char| letter.is_ascii_alphanumeric()) {
            self.copy(2);
        } else if escaped.is_empty() {
            // Trailing backslash: let the `regex` crate report the error.
            self.copy(1);
        } else {
            self.rest = escaped;
            self.literal();
        }
    }

    fn literal(&mut self) {
        let Some(letter) = self.rest.chars().next() else { return };
        match letter.is_ascii() {
            true => self.out.push_str(&regex::escape(letter.encode_utf8(&mut [0; 4]))),
            false => self.out.push_str(OTHER),
        }
        self.rest = &self.rest[letter.len_utf8()..];
    }
}

/// Of the characters allowed in topic names, returns the ones with the given Unicode property, in
/// character class syntax. `None` if the property is unknown.
fn characters_of(property: &str) -> Option<&'static str> {
    Some(match property {
        "Any" => r"A-Za-z0-9._\-",
        "L" | "Latin" => "A-Za-z",
        "Lu" => "A-Z",
        "Ll" => "a-z",
        "N" | "Nd" => "0-9",
        "P" => r"._\-",
        "Pc" => "_",
        "Pd" => r"\-",
        "Po" => ".",
        "Common" => r"0-9._\-",
        other => OTHER_PROPERTIES.split(' ').any(|known| known == other).then_some("")?,
    })
}

/// If `rest` starts with a named class such as `[:alpha:]` or `\d`, returns its length.
fn named_class(rest: &str) -> Option<usize> {
    if rest.starts_with("[:") {
        let class = &rest[..rest.floor_char_boundary(CLASS_BYTES_MAX)];
        return class.find(":]").map(|end| end + 2);
    }
    let escaped = rest.strip_prefix('\\')?;
    escaped.starts_with(['d', 'D', 's', 'S', 'w', 'W']).then_some(2)
}

/// Parses an octal (`101`) or hexadecimal (`x41`, `x{41}`) escape. Returns the code point and the
/// remaining text.
fn numbered(escaped: &str) -> Option<(u32, &str)> {
    let octal = escaped.bytes().take(3).take_while(|digit| (b'0'..b'8').contains(digit)).count();
    // A single nonzero digit is a backreference, which RE2 does not support.
    if octal > 1 || escaped.starts_with('0') {
        let (digits, after) = escaped.split_at(octal);
        return Some((u32::from_str_radix(digits, 8).ok()?, after));
    }
    let hexadecimal = escaped.strip_prefix('x')?;
    let (digits, after) = match hexadecimal.strip_prefix('{') {
        Some(braced) => braced.split_once('}')?,
        None => hexadecimal.split_at_checked(2)?,
    };
    let is_code = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let code = u32::from_str_radix(digits, 16).ok().filter(|_| is_code)?;
    char::from_u32(code).map(|_| (code, after))
}

/// Whether the leading `{` starts a repetition count. Otherwise it is a literal.
fn is_repetition(rest: &str) -> bool {
    let skip = |text: &str| text.trim_start_matches(|digit: char| digit.is_ascii_digit()).len();
    let counts = &rest[1..];
    let after = &counts[counts.len() - skip(counts)..];
    let most = after.strip_prefix(',').map_or(after, |most| &most[most.len() - skip(most)..]);
    after.len() < counts.len() && most.starts_with('}')
}

#[cfg(test)]
mod tests {
    use super::whole;

    const NAMES: [&str; 12] =
        ["a", "b", "A", "aa", "a.b", "a-b", "a_b", "orders", "ORDERS", "17", "-", "_"];

    /// The expected values are the `NAMES` that RE2J 1.8 matches.
    #[test]
    fn expressions_match_what_they_match_in_kafka() {
        for (expression, expected) in [
            (r"\pL+", "a b A aa orders ORDERS"),
            (r"\p{Lu}+", "A ORDERS"),
            (r"\PL+|\p{Greek}", "17 - _"),
            (r"\p{^Lu}", "a b - _"),
            (r"\P{^Lu}", "A"),
            (r"[\p{Lu}_]+", "A ORDERS _"),
            (r"[^\p{Lu}]+", "a b aa a.b a-b a_b orders 17 - _"),
            (r"[\P{Lu}]+", "a b aa a.b a-b a_b orders 17 - _"),
            (r"(?i)\p{Lu}+", "a b A aa orders ORDERS"),
            (r"(?i)[^\p{Lu}]+", "17 - _"),
            (r"\p{Common}+", "17 - _"),
            (r"\pP", "- _"),
            (r"\p{Any}{2}", "aa 17"),
            ("[]a]", "a"),
            ("[a-]", "a -"),
            ("[a-c-e]", "a b -"),
            ("[a-z-_]+", "a b aa a-b a_b orders - _"),
            ("[+--]", "-"),
            (r"[\w-.]+", "a b A aa a.b a-b a_b orders ORDERS 17 - _"),
            (r"[\d-a]", "a -"),
            ("[a~~b]|[a&&b]|[a[b]", "a b"),
            ("[[:^alpha:]]+", "17 - _"),
            ("[é]|[a-é]", "a b"),
            (r"[\x{e9}a]|\_|\-", "a - _"),
            (r"\141|\x41|\x{62}|\012|\0", "a b A"),
            ("a{1,2}|a{,2}|b{|{", "a aa"),
            (r"a|\\", "a"),
            (r"\<a\>|\b{start}a", ""),
            (r"\Qa.b\E|\Qa\E+", "a aa a.b"),
        ] {
            let compiled = whole(expression).unwrap();
            let matched = NAMES.iter().filter(|name| compiled.is_match(name.as_bytes()));
            let matched: Vec<&str> = matched.copied().collect();
            assert_eq!(matched.join(" "), expected, "{expression}");
        }
    }

    #[test]
    fn what_kafka_refuses_is_refused() {
        let malformed =
            r"\p \p{ \p{} \p{Lu \p{Foo} \pé \x6 \x{110000} \1 \Z [\b] [a-\d] [.--] [b-a] [a";
        for expression in malformed.split(' ').chain(["*", "{1}", "a{2,1}"]) {
            assert!(whole(expression).is_err(), "{expression}");
        }
    }
}

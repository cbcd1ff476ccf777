//! Detects typing and pasting mistakes that are hard to see: invisible characters, quotes around a
//! value, and trailing comments.

/// Whether a character is invisible, or is whitespace that only looks like an ASCII space.
pub(super) fn is_invisible(character: char) -> bool {
    let is_other_blank = character.is_whitespace() && !character.is_ascii();
    let is_format = matches!(character,
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}'
        | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}'
        | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e01ef}');
    is_other_blank || is_format || character.is_control()
}

fn is_quote(character: char) -> bool {
    matches!(character, '"' | '\'' | '`' | '\u{ab}' | '\u{bb}' | '\u{2018}'..='\u{201f}')
}

/// Normalizes a name: lower case, without quotes and invisible characters.
pub(super) fn plain_name(name: &str) -> String {
    let kept = |character: &char| !is_invisible(*character) && !is_quote(*character);
    name.chars().filter(kept).flat_map(char::to_lowercase).collect::<String>().trim().to_owned()
}

/// Describes how `name` differs from the intended name `meant`.
pub(super) fn name_problem(name: &str, meant: &str) -> String {
    let difference = match name {
        _ if name.chars().any(is_invisible) => "without invisible characters",
        _ if name.chars().any(is_quote) => "without quotes",
        _ => "in lower case",
    };
    format!("expected {meant}, {difference}")
}

/// Describes characters in a value that are probably unintended. Surrounding ASCII whitespace is
/// ignored, because Kafka trims it too.
pub(super) fn value_problem(value: &str) -> Option<String> {
    let value = value.trim_matches(|character| character <= ' ');
    let is_control = |character: &char| character.is_control() && !character.is_ascii_whitespace();
    if let Some(control) = value.chars().find(is_control) {
        return Some(format!(
            "the value contains the control character {}: is the file in another encoding than UTF-8?",
            number(control)
        ));
    }
    // Allow the invisible joiners and separators that some writing systems need.
    let is_script = |character| {
        matches!(character, '\u{200c}' | '\u{200d}' | '\u{3000}' | '\u{fe00}'..='\u{fe0f}')
    };
    let is_strange = |character: &char| {
        is_invisible(*character) && !character.is_ascii() && !is_script(*character)
    };
    if let Some(invisible) = value.chars().find(is_strange) {
        return Some(format!(
            "the value contains the invisible character {}: remove it",
            number(invisible)
        ));
    }
    let is_quoted = |item: &str| {
        let item = item.trim_matches(|character| character <= ' ');
        item.starts_with(is_quote) || item.ends_with(is_quote)
    };
    if value.split(',').any(is_quoted) {
        return Some("the quotes are a part of the value: remove them".to_owned());
    }
    let is_commented = [" # ", "\t# "].iter().any(|comment| value.contains(comment));
    is_commented.then(|| "the comment is a part of the value: put it on its own line".to_owned())
}

fn number(character: char) -> String {
    format!("U+{:04X}", u32::from(character))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_known_behind_what_is_not_seen() {
        for (name, problem) in [
            ("\u{feff}log.dirs", "expected log.dirs, without invisible characters"),
            ("log.dirs\u{a0}", "expected log.dirs, without invisible characters"),
            ("\"log.dirs\"", "expected log.dirs, without quotes"),
            ("Log.Dirs", "expected log.dirs, in lower case"),
        ] {
            assert_eq!(plain_name(name), "log.dirs");
            assert_eq!(name_problem(name, "log.dirs"), problem);
        }
    }

    #[test]
    fn values_are_searched_for_what_was_not_meant() {
        for (value, problem) in [
            ("\"/data\"", "the quotes are a part of the value: remove them"),
            ("/a, '/b'", "the quotes are a part of the value: remove them"),
            ("\u{201c}/data\u{201d}", "the quotes are a part of the value: remove them"),
            ("/data\u{a0}", "the value contains the invisible character U+00A0: remove it"),
            ("S\u{fc}d\u{a0}1", "the value contains the invisible character U+00A0: remove it"),
            ("/a\u{200b},/b", "the value contains the invisible character U+200B: remove it"),
            ("/data # volume", "the comment is a part of the value: put it on its own line"),
            (
                "/gr\u{94}\u{e1}e",
                "the value contains the control character U+0094: \
                 is the file in another encoding than UTF-8?",
            ),
        ] {
            assert_eq!(value_problem(value).as_deref(), Some(problem), "{value:?}");
        }
        for value in ["", " /data \t", "/a,\t/b", "/it's", "/data#1", "/\u{645}\u{200c}\u{647}"] {
            assert_eq!(value_problem(value), None, "{value:?}");
        }
    }
}

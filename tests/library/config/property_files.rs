//! Properties files are parsed as Java parses them, with the line numbers that an editor shows.

use std::collections::BTreeMap;

use millstream::config::{BrokerSettings, Properties, PropertiesError, Sources};

use super::facts::{MACHINE, rows};

const FILES: &str = include_str!("../../config/kafka-4.3.1/property-files.tsv");

/// Decodes the escapes in `FILES`. Returns `None` for unpaired surrogates, which Java allows.
fn unescaped(text: &str) -> Option<String> {
    let mut units = Vec::new();
    let mut rest = text;
    while let Some(character) = rest.chars().next() {
        match rest.strip_prefix("\\u") {
            Some(digits) => {
                units.push(u16::from_str_radix(&digits[..4], 16).unwrap());
                rest = &digits[4..];
            }
            None => {
                units.push(character as u16);
                rest = &rest[1..];
            }
        }
    }
    String::from_utf16(&units).ok()
}

#[test]
fn texts_mean_what_they_mean_to_java() {
    for row in rows(FILES) {
        let text = unescaped(row[0]).unwrap();
        let ours = Properties::parse("file", &text);
        let pairs = row[1..].as_chunks().0.iter();
        let expected: Option<BTreeMap<String, String>> =
            pairs.map(|[name, value]| Some((unescaped(name)?, unescaped(value)?))).collect();
        let Some(expected) = expected.filter(|_| row[1] != "malformed") else {
            assert!(ours.is_err(), "{text:?}");
            continue;
        };
        let ours = ours.unwrap_or_else(|error| panic!("{text:?}: {error}"));
        let counting = ours.counting();
        let found: BTreeMap<String, String> =
            counting.map(|property| (property.name.clone(), property.value.clone())).collect();
        assert_eq!(found, expected, "{text:?}");
    }
}

#[test]
fn lines_are_those_that_an_editor_shows() {
    let text = "# one\r\na = 1 \\\r\n   and 2\r\n\r\n!\nb:3\n\\u0063 4\nd\na=5\n";
    let file = Properties::parse("file", text).unwrap();
    let found: Vec<_> = file
        .counting()
        .map(|property| (property.line, property.name.as_str(), property.value.as_str()))
        .collect();
    assert_eq!(found, [(6, "b", "3"), (7, "c", "4"), (8, "d", ""), (9, "a", "5")]);
    let duplicates: Vec<_> = file
        .duplicates()
        .map(|(property, counts)| (property.line, property.value.as_str(), counts))
        .collect();
    assert_eq!(duplicates, [(2, "1 and 2", 9)]);
}

#[test]
fn what_cannot_be_read_is_named_with_its_line() {
    let error = |text: &str| Properties::parse("server.properties", text).unwrap_err().to_string();
    assert_eq!(
        error("a=1\nb=\\u12g4\n"),
        r"server.properties:2: \u without four hexadecimal digits after it"
    );
    assert_eq!(error("\\ud83d=1"), r"server.properties:1: \ud83d is one half of a pair");
    assert_eq!(error("a=\\ud83d\\u0041"), r"server.properties:1: \ud83d is one half of a pair");
    let long = "a=1\n".repeat(1 << 19);
    assert_eq!(error(&long), "server.properties:1: longer than 1 MiB");
}

#[test]
fn bytes_are_read_as_people_save_them() {
    let read = |bytes: &[u8]| {
        let file = Properties::parse_bytes("server.properties", bytes)?;
        Ok(file.counting().map(|it| format!("{}={}", it.name, it.value)).collect::<Vec<_>>())
    };
    for (bytes, expected) in [
        (&b"\xef\xbb\xbflog.dirs=/data\r\n"[..], &["log.dirs=/data"][..]),
        ("log.dirs=/gr\u{f6}\u{df}e".as_bytes(), &["log.dirs=/gr\u{f6}\u{df}e"]),
        (b"log.dirs=/gr\\u00f6\\u00dfe", &["log.dirs=/gr\u{f6}\u{df}e"]),
        (b"log.dirs=/gr\xf6\xdfe", &["log.dirs=/gr\u{f6}\u{df}e"]),
        // Mixed encodings, as after pasting from one file into another.
        (b"# Gr\xf6\xdfe\na=\xc3\xb6\nb=\xf6 \xc3\xb6", &["a=\u{f6}", "b=\u{f6} \u{f6}"]),
    ] {
        assert_eq!(read(bytes).unwrap(), expected, "{bytes:?}");
    }
    let text = "log.dirs=/data\n".encode_utf16();
    let little: Vec<u8> = text.clone().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = text.flat_map(u16::to_be_bytes).collect();
    for (mark, text) in [(&b"\xff\xfe"[..], &little), (b"\xfe\xff", &big), (b"", &little)] {
        let error: PropertiesError = read(&[mark, text].concat()).unwrap_err();
        let problem = "the file is UTF-16 or not a text: save it as UTF-8";
        assert_eq!(error.to_string(), format!("server.properties:1: {problem}"));
    }
    for defaults in [&b""[..], b"\r\n \n", b"# All defaults.\n"] {
        assert!(read(defaults).is_ok());
    }
}

#[test]
fn letters_in_latin1_are_pointed_out_in_values_only() {
    let read = |bytes: &[u8]| {
        let file = Properties::parse_bytes("server.properties", bytes).unwrap();
        let sources =
            Sources { file: Some(&file), overrides: &[], machine: MACHINE, strict: false };
        let notices = BrokerSettings::resolve(&sources).unwrap().notices;
        notices.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert!(read(b"# Gr\xf6\xdfe\nlog.dirs=/data\n").is_empty());
    assert_eq!(
        read(b"broker.rack=S\xfcd\n"),
        ["server.properties:1: broker.rack=S\u{fc}d: read as Latin-1, since it is not UTF-8: if \
             letters are wrong, save the file as UTF-8"]
    );
}

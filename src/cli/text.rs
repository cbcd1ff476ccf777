//! Decodes text files that may have a byte order mark, UTF-16 encoding or Windows line endings.

use std::fs;
use std::path::Path;

use super::CliError;
use crate::config::Properties;

/// Minimum input length for detecting UTF-16 without a byte order mark.
const UNMARKED_BYTES_MIN: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
}

/// The encoding detected from the first bytes of a text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Signs {
    pub(super) encoding: Encoding,
    /// Length of the byte order mark, or 0 if there is none.
    pub(super) mark_bytes: usize,
}

impl Signs {
    /// Detects the encoding from the first bytes. Binary data can begin with the same bytes as a
    /// UTF-16 byte order mark, so the mark counts only if the rest contains zero bytes (as ASCII in
    /// UTF-16 does) or is valid UTF-16.
    pub(super) fn of(start: &[u8]) -> Self {
        let (encoding, mark_bytes) = match start {
            [0xef, 0xbb, 0xbf, ..] => (Encoding::Utf8, 3),
            [0xff, 0xfe, rest @ ..] if is_utf16(rest, Encoding::Utf16Le) => (Encoding::Utf16Le, 2),
            [0xfe, 0xff, rest @ ..] if is_utf16(rest, Encoding::Utf16Be) => (Encoding::Utf16Be, 2),
            _ if has_zeros_at(start, 1) => (Encoding::Utf16Le, 0),
            _ if has_zeros_at(start, 0) => (Encoding::Utf16Be, 0),
            _ => (Encoding::Utf8, 0),
        };
        Self { encoding, mark_bytes }
    }

    /// Returns true if `start` is too short to detect the encoding.
    pub(super) fn may_follow(start: &[u8]) -> bool {
        matches!(start, [] | [0xef] | [0xef, 0xbb] | [0xff | 0xfe] | [0xff, 0xfe] | [0xfe, 0xff])
    }
}

fn is_utf16(bytes: &[u8], encoding: Encoding) -> bool {
    bytes.contains(&0) || (bytes.len().is_multiple_of(2) && utf16(bytes, encoding).is_some())
}

/// Returns true if the bytes look like ASCII in UTF-16: in each pair, the byte at index `at` is
/// zero and the other is a text character.
fn has_zeros_at(bytes: &[u8], at: usize) -> bool {
    let is_ascii = |byte: u8| matches!(byte, b'\t' | b'\n' | b'\r' | b' '..=b'~');
    let (pairs, _) = bytes[..bytes.len().min(256)].as_chunks::<2>();
    bytes.len() >= UNMARKED_BYTES_MIN
        && pairs.iter().all(|pair| pair[at] == 0 && is_ascii(pair[1 - at]))
}

/// Decodes UTF-16, ignoring a trailing odd byte. Returns `None` if the input is invalid or contains
/// a NUL character, which indicates binary data.
fn utf16(bytes: &[u8], encoding: Encoding) -> Option<String> {
    let (pairs, _) = bytes.as_chunks::<2>();
    let unit = |pair: &[u8; 2]| match encoding {
        Encoding::Utf16Be => u16::from_be_bytes(*pair),
        _ => u16::from_le_bytes(*pair),
    };
    let text: Result<String, _> = char::decode_utf16(pairs.iter().map(unit)).collect();
    text.ok().filter(|text| !text.contains('\0'))
}

/// Incrementally converts text to UTF-8 with `\n` line endings.
#[derive(Debug)]
pub(super) struct Decoder {
    encoding: Encoding,
    /// Buffered bytes of an incomplete character.
    part: Vec<u8>,
    /// True if the last character was a `\r` that may start a `\r\n`.
    has_return: bool,
}

impl Decoder {
    pub(super) fn new(encoding: Encoding) -> Self {
        Self { encoding, part: Vec::new(), has_return: false }
    }

    /// Decodes the next chunk of input, holding back an incomplete last character. Returns `None`
    /// on invalid UTF-16. UTF-8 is not validated.
    pub(super) fn push(&mut self, piece: &[u8]) -> Option<Vec<u8>> {
        if self.encoding == Encoding::Utf8 {
            return Some(self.unify_lines(piece));
        }
        self.part.extend_from_slice(piece);
        let mut whole = self.part.len() / 2 * 2;
        let high = whole.checked_sub(if self.encoding == Encoding::Utf16Be { 2 } else { 1 });
        // Hold back a trailing high surrogate until its low surrogate arrives.
        if high.is_some_and(|at| matches!(self.part[at], 0xd8..=0xdb)) {
            whole -= 2;
        }
        let text = utf16(&self.part[..whole], self.encoding)?;
        self.part.drain(..whole);
        Some(self.unify_lines(text.as_bytes()))
    }

    /// Ends the decoding and returns the remaining output: a held-back `\r`, or nothing. Returns
    /// `None` if the text ends in the middle of a character.
    pub(super) fn finish(self) -> Option<&'static [u8]> {
        self.part.is_empty().then_some(if self.has_return { b"\r" } else { b"" })
    }

    fn unify_lines(&mut self, text: &[u8]) -> Vec<u8> {
        if !self.has_return && !text.contains(&b'\r') {
            return text.to_vec();
        }
        let mut lines = Vec::with_capacity(text.len() + 1);
        for &byte in text {
            if core::mem::take(&mut self.has_return) && byte != b'\n' {
                lines.push(b'\r');
            }
            match byte {
                b'\r' => self.has_return = true,
                _ => lines.push(byte),
            }
        }
        lines
    }
}

/// Reads and decodes a text file, without its byte order mark.
///
/// # Errors
///
/// Fails if the file cannot be read, is empty, or is not UTF-8 or UTF-16 text.
pub(super) fn read_file(path: &Path) -> Result<String, CliError> {
    let bytes = fs::read(path).map_err(|error| CliError::io(path.display(), &error))?;
    decode(&bytes).map_err(|problem| failure!("{} {problem}", path.display()))
}

/// Decodes a whole file. The error describes the problem.
pub(super) fn decode(bytes: &[u8]) -> Result<String, String> {
    let signs = Signs::of(bytes);
    let mut decoder = Decoder::new(signs.encoding);
    let broken = || "is damaged UTF-16: save it as UTF-8".to_owned();
    let mut text = decoder.push(&bytes[signs.mark_bytes..]).ok_or_else(broken)?;
    text.extend_from_slice(decoder.finish().ok_or_else(broken)?);
    let text = String::from_utf8(text).map_err(|error| {
        let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        format!("is not UTF-8 text, see line {line}: save it as UTF-8")
    })?;
    match text.trim().is_empty() {
        true => Err("is empty".to_owned()),
        false => Ok(text),
    }
}

pub(super) fn read_properties(file: &Path) -> Result<Properties, CliError> {
    let bytes = fs::read(file).map_err(|error| CliError::io(file.display(), &error))?;
    Properties::parse_bytes(&file.to_string_lossy(), &bytes).map_err(|error| failure!("{error}"))
}

/// Returns the trimmed value that counts for `name`.
pub(super) fn property_in<'a>(properties: &'a Properties, name: &str) -> Option<&'a str> {
    properties.counting().find(|it| it.name == name).map(|it| it.value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "t,0,5\r\nñ \u{1f600}\r\rend\r";

    fn encoded(text: &str, encoding: Encoding, mark: bool) -> Vec<u8> {
        let text = format!("{}{text}", if mark { "\u{feff}" } else { "" });
        let units = text.encode_utf16();
        match encoding {
            Encoding::Utf8 => text.into_bytes(),
            Encoding::Utf16Le => units.flat_map(u16::to_le_bytes).collect(),
            Encoding::Utf16Be => units.flat_map(u16::to_be_bytes).collect(),
        }
    }

    #[test]
    fn every_encoding_gives_the_same_text_however_it_arrives() {
        for encoding in [Encoding::Utf8, Encoding::Utf16Le, Encoding::Utf16Be] {
            let bytes = encoded(TEXT, encoding, true);
            let signs = Signs::of(&bytes);
            assert_eq!(signs.encoding, encoding);
            for step in 1..bytes.len() {
                let mut decoder = Decoder::new(encoding);
                let pieces = bytes[signs.mark_bytes..].chunks(step);
                let mut text: Vec<u8> =
                    pieces.flat_map(|piece| decoder.push(piece).unwrap()).collect();
                text.extend_from_slice(decoder.finish().unwrap());
                assert_eq!(text, "t,0,5\nñ \u{1f600}\r\rend\r".as_bytes(), "{encoding:?} {step}");
            }
        }
    }

    #[test]
    fn data_that_only_begin_like_a_mark_are_no_text() {
        for bytes in [&b"\xff\xfe\nplain\n"[..], b"\0\0\0\x01\0\0\0\x02", b"a\0b", b"", b"\xff"] {
            assert_eq!(Signs::of(bytes), Signs { encoding: Encoding::Utf8, mark_bytes: 0 });
        }
        let unmarked = encoded("one\ntwo\n", Encoding::Utf16Le, false);
        assert_eq!(Signs::of(&unmarked).encoding, Encoding::Utf16Le);
    }

    #[test]
    fn what_is_wrong_with_a_file_is_said() {
        assert_eq!(decode(b"\xef\xbb\xbfa: 1\r\n"), Ok("a: 1\n".to_owned()));
        for (bytes, problem) in [
            (&b"\xef\xbb\xbf \n"[..], "is empty"),
            (b"a\nb\xe9\n", "see line 2"),
            (b"\xff\xfe\0\0a\0\0\0", "damaged UTF-16"),
        ] {
            let said = decode(bytes).unwrap_err();
            assert!(said.contains(problem), "{said}");
        }
    }
}

//! Splits JAAS text into tokens by the rules of `java.io.StreamTokenizer`.

use core::iter::Peekable;
use core::str::Chars;

#[derive(PartialEq, Eq)]
pub(super) enum JaasToken {
    /// A word or a quoted string.
    Text(String),
    /// Any other character. Java reads an unquoted number as no text, so it starts with one too.
    Sign(char),
    End,
}

pub(super) struct JaasTokens<'a> {
    rest: Peekable<Chars<'a>>,
    /// The line of the last token, from 1.
    pub(super) line: usize,
    /// In a file, but not in a setting, `*` is a letter.
    is_file: bool,
}

impl<'a> JaasTokens<'a> {
    pub(super) fn new(text: &'a str, is_file: bool) -> Self {
        Self { rest: text.chars().peekable(), line: 1, is_file }
    }

    pub(super) fn next(&mut self) -> JaasToken {
        while let Some(first) = self.take() {
            match first {
                '\0'..=' ' => {}
                '/' => self.skip_comment(),
                '"' | '\'' => return JaasToken::Text(self.quoted(first)),
                _ if is_letter(first, self.is_file) => return JaasToken::Text(self.word(first)),
                _ => return JaasToken::Sign(first),
            }
        }
        JaasToken::End
    }

    fn take(&mut self) -> Option<char> {
        let next = self.rest.next();
        self.line += usize::from(next == Some('\n'));
        next
    }

    fn take_in_line(&mut self) -> Option<char> {
        self.rest.next_if(|it| !matches!(it, '\n' | '\r'))
    }

    /// A single slash also starts a comment to the end of the line.
    fn skip_comment(&mut self) {
        if self.rest.next_if_eq(&'*').is_none() {
            while self.take_in_line().is_some() {}
            return;
        }
        while let Some(next) = self.take() {
            if next == '*' && self.rest.next_if_eq(&'/').is_some() {
                return;
            }
        }
    }

    fn word(&mut self, first: char) -> String {
        let is_file = self.is_file;
        let continues = |it: &char| is_letter(*it, is_file) || matches!(it, '0'..='9' | '.' | '-');
        let mut word = String::from(first);
        word.extend(core::iter::from_fn(|| self.rest.next_if(continues)));
        word
    }

    /// The end of the line also ends the string.
    fn quoted(&mut self, quote: char) -> String {
        let mut text = String::new();
        while let Some(next) = self.take_in_line().filter(|it| *it != quote) {
            text.extend(if next == '\\' { self.escaped() } else { Some(next) });
        }
        text
    }

    fn escaped(&mut self) -> Option<char> {
        Some(match self.take()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let mut code = first as u8 - b'0';
                for _ in 0..if first <= '3' { 2 } else { 1 } {
                    let Some(digit) = self.rest.next_if(|it| it.is_digit(8)) else { break };
                    code = code * 8 + (digit as u8 - b'0');
                }
                char::from(code)
            }
            other => other,
        })
    }
}

fn is_letter(it: char, is_file: bool) -> bool {
    it.is_ascii_alphabetic() || matches!(it, '_' | '$' | '\u{a0}'..) || (is_file && it == '*')
}

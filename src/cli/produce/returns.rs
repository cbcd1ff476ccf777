//! Recognizes a text whose lines end in a bare `\r`, as old Macs and some spreadsheets write them.
//!
//! A `\r` ends a line only in a text that has no `\n` at all, so input is held back until the first `\n`.
//! That delays no record, since the separator contains one.

/// A text with `\r` and without `\n` is not held back beyond this size: it is not one record.
const HELD_BYTES_MAX: usize = 64 << 20;

/// Turns bare `\r` line ends into `\n`, and leaves any other input as it is.
#[derive(Debug)]
pub(super) enum BareReturns {
    /// The input so far, which is text without a `\n`.
    Undecided(Vec<u8>),
    Unchanged,
    Converting {
        follows_return: bool,
    },
}

impl BareReturns {
    /// The bytes that can be passed on after this piece.
    pub(super) fn push(&mut self, mut piece: Vec<u8>) -> Vec<u8> {
        match self {
            Self::Unchanged => piece,
            Self::Undecided(held) => {
                let has_other_lines = piece.contains(&b'\n') || !super::input::is_text(&piece);
                held.append(&mut piece);
                if has_other_lines {
                    let held = core::mem::take(held);
                    *self = Self::Unchanged;
                    return held;
                }
                if held.len() > HELD_BYTES_MAX { self.release() } else { Vec::new() }
            }
            Self::Converting { follows_return } => {
                piece.retain_mut(|byte| {
                    let ends_pair =
                        core::mem::replace(follows_return, *byte == b'\r') && *byte == b'\n';
                    if *byte == b'\r' {
                        *byte = b'\n';
                    }
                    !ends_pair
                });
                piece
            }
        }
    }

    /// Decides by the input so far, and returns what was held back.
    pub(super) fn release(&mut self) -> Vec<u8> {
        let Self::Undecided(held) = self else { return Vec::new() };
        let held = core::mem::take(held);
        *self = match held.contains(&b'\r') {
            true => Self::Converting { follows_return: false },
            false => Self::Unchanged,
        };
        self.push(held)
    }

    /// Whether lines that may end in `\r` are held back.
    pub(super) fn holds_lines(&self) -> bool {
        matches!(self, Self::Undecided(held) if held.contains(&b'\r'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_return_ends_lines_only_in_a_text_without_newlines_however_it_arrives() {
        for (input, expected) in [
            ("a\rb\r\rc\r", "a\nb\n\nc\n"),
            ("a\rb", "a\nb"),
            ("a\rb\rc\nd\re", "a\rb\rc\nd\re"),
            ("a\r\nb\r\n", "a\r\nb\r\n"),
            ("a\rbinary\0\r", "a\rbinary\0\r"),
            ("plain", "plain"),
        ] {
            for step in 1..=input.len() {
                let mut returns = BareReturns::Undecided(Vec::new());
                let pieces = input.as_bytes().chunks(step);
                let mut text: Vec<u8> = pieces.flat_map(|it| returns.push(it.to_vec())).collect();
                text.extend(returns.release());
                assert_eq!(text, expected.as_bytes(), "{input:?} in steps of {step}");
            }
        }
    }
}

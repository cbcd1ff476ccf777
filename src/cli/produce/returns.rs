//! Detects text whose lines end in a bare `\r`, as written by classic Mac OS and some spreadsheets.
//!
//! A `\r` counts as a line ending only if the text has no `\n` at all, so input is buffered until
//! the first `\n` arrives. The buffering delays no record: detection runs only if the record
//! separator contains `\n`, so no record is complete before then.

/// Maximum input buffered while waiting for a `\n`. Beyond this size the text cannot be a single
/// record, so any `\r` in it is treated as a line ending.
const HELD_BYTES_MAX: usize = 64 << 20;

/// Converts bare `\r` line endings to `\n`, and passes any other input through unchanged.
#[derive(Debug)]
pub(super) enum BareReturns {
    /// No `\n` has been seen yet. Holds all input received so far.
    Undecided(Vec<u8>),
    Unchanged,
    Converting {
        follows_return: bool,
    },
}

impl BareReturns {
    /// Accepts the next piece of input and returns the bytes that are ready to pass on.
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

    /// Stops buffering and returns the buffered bytes. If they contain a `\r`, it is converted to
    /// `\n`, in these bytes and in all later input.
    pub(super) fn release(&mut self) -> Vec<u8> {
        let Self::Undecided(held) = self else { return Vec::new() };
        let held = core::mem::take(held);
        *self = match held.contains(&b'\r') {
            true => Self::Converting { follows_return: false },
            false => Self::Unchanged,
        };
        self.push(held)
    }

    /// Returns true if the buffered input contains a `\r` that may be a line ending.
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

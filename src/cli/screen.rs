//! Helpers for redrawing text in place on a terminal.

use std::os::fd::AsFd;

/// Escape sequence that moves the cursor to the top left corner.
pub(super) const HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[K";
const CLEAR_BELOW: &str = "\x1b[J";

/// The columns and rows of a terminal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Size {
    pub(super) columns: usize,
    pub(super) rows: usize,
}

impl Size {
    pub(super) fn of(terminal: impl AsFd) -> Self {
        let size = rustix::termios::tcgetwinsize(terminal).ok().filter(|size| size.ws_col > 0);
        size.map_or(Self { columns: 80, rows: 24 }, |size| Self {
            columns: size.ws_col.into(),
            rows: size.ws_row.into(),
        })
    }

    /// Crops the text to the terminal's width and to one row less than the terminal's height,
    /// because wrapping or scrolling would break the next redraw. Returns the cropped text and its
    /// line count.
    pub(super) fn fit(self, text: &str) -> (String, usize) {
        let lines: Vec<&str> = text.lines().take(self.rows.saturating_sub(1)).collect();
        let cut =
            |line: &&str| line.chars().take(self.columns).collect::<String>() + CLEAR_LINE + "\n";
        (lines.iter().map(cut).collect::<String>() + CLEAR_BELOW, lines.len())
    }
}

/// Returns the escape sequence that moves the cursor up by `lines`, to the start of the line.
pub(super) fn up(lines: usize) -> String {
    if lines == 0 { String::new() } else { format!("\x1b[{lines}A\r") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_line_wraps_and_none_scrolls() {
        let (text, lines) = Size { columns: 5, rows: 3 }.fit("1234567\n12\n3\n4\n");
        assert_eq!((text.as_str(), lines), ("12345\x1b[K\n12\x1b[K\n\x1b[J", 2));
        assert_eq!((up(0), up(2)), (String::new(), "\x1b[2A\r".to_owned()));
    }
}

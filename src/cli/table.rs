//! Plain-text tables whose columns are sized to their contents.

/// Maximum column width, in characters.
const WIDTH_MAX: usize = 60;

/// A heading row followed by data rows. Numeric columns are right-aligned.
#[derive(Debug)]
pub(super) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table with these column headings.
    pub(super) fn new(columns: &[&str]) -> Self {
        Self { rows: vec![columns.iter().map(|&name| name.to_owned()).collect()] }
    }

    /// Adds a row, one cell per column.
    pub(super) fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells);
    }

    /// Returns true if the table has no data rows.
    pub(super) fn is_empty(&self) -> bool {
        self.rows.len() == 1
    }

    /// Renders the table with each line indented by `indent` spaces.
    pub(super) fn render(&self, indent: usize) -> String {
        let columns = self.rows[0].len();
        let cells = |column: usize| self.rows.iter().filter_map(move |row| row.get(column));
        // An overlong cell shifts only the rest of its row, and does not widen the column.
        let width = |cell: &String| Some(cell.chars().count()).filter(|width| *width <= WIDTH_MAX);
        let widths: Vec<usize> =
            (0..columns).map(|column| cells(column).filter_map(width).max().unwrap_or(0)).collect();
        let numeric: Vec<bool> = (0..columns)
            .map(|column| {
                let mut values = cells(column).skip(1).filter(|cell| *cell != "-").peekable();
                values.peek().is_some() && values.all(|cell| is_number(cell))
            })
            .collect();
        let mut text = String::new();
        for row in &self.rows {
            let mut line = " ".repeat(indent);
            for ((cell, width), numeric) in row.iter().zip(&widths).zip(&numeric) {
                line += &if *numeric {
                    format!("{cell:>width$}  ")
                } else {
                    format!("{cell:<width$}  ")
                };
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// Returns true if the cell is a number, optionally followed by a unit.
fn is_number(cell: &str) -> bool {
    let (number, unit) = cell.split_once(' ').unwrap_or((cell, ""));
    let begins = number.trim_start_matches('-').starts_with(|first: char| first.is_ascii_digit());
    begins && number.parse::<f64>().is_ok() && !unit.contains(' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_needed() {
        let mut table = Table::new(&["NAME", "COUNT"]);
        table.row(vec!["long name".into(), "7".into()]);
        table.row(vec!["x".into(), "123456".into()]);
        let expected = "  NAME        COUNT\n  long name       7\n  x          123456\n";
        assert_eq!(table.render(2), expected);
    }

    #[test]
    fn numbers_stand_at_the_right_with_their_units() {
        let mut table = Table::new(&["SIZE", "HOST", "LAG"]);
        table.row(vec!["1.5 GiB".into(), "127.0.0.1".into(), "-".into()]);
        table.row(vec!["12 B".into(), "::1".into(), "7".into()]);
        let expected =
            "   SIZE  HOST       LAG\n1.5 GiB  127.0.0.1    -\n   12 B  ::1          7\n";
        assert_eq!(table.render(0), expected);
    }
}

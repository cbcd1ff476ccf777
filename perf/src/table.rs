//! Formats results as a Markdown table with a column for each peer.

use crate::figures::{Figures, NAMES, Spread};

/// Each cell has the peer's median, its range, and the ratio to the first peer's median.
pub(crate) fn table(title: &str, peers: &[(String, Vec<Figures>)]) -> String {
    let names: Vec<&str> = peers.iter().map(|(name, _)| name.as_str()).collect();
    let turns: Vec<String> = peers.iter().map(|(_, rounds)| rounds.len().to_string()).collect();
    let mut text = format!("| {title} | {} |", names.join(" | "));
    text += &format!("\n|---|{}\n", "---|".repeat(peers.len()));
    text += &format!("| turns | {} |\n", turns.join(" | "));
    for name in NAMES {
        let spreads: Vec<Option<Spread>> =
            peers.iter().map(|(_, rounds)| Spread::of(name, rounds)).collect();
        // Omit figures that are zero or missing for all peers.
        if spreads.iter().flatten().all(|spread| spread.most == 0.0) {
            continue;
        }
        text += &format!("| {name} |");
        for (at, spread) in spreads.iter().enumerate() {
            let first = spreads[0].filter(|_| at > 0);
            text += &spread.map_or(" |".to_owned(), |spread| format!(" {} |", cell(spread, first)));
        }
        text.push('\n');
    }
    text
}

fn cell(spread: Spread, first: Option<Spread>) -> String {
    let Spread { median, least, most } = spread;
    let mut cell = short(median);
    if least < most {
        cell += &format!(" ({} to {})", short(least), short(most));
    }
    if let Some(first) = first.filter(|first| first.median > 0.0) {
        cell += &format!(", **{} x**", short(median / first.median));
    }
    cell
}

/// Formats a number with three significant digits, or its whole integer part if that is longer.
pub(crate) fn short(value: f64) -> String {
    if value == 0.0 {
        return "0".to_owned();
    }
    let digits_before = value.max(0.001).log10().floor() as i32 + 1;
    let decimals = (3 - digits_before).max(0) as usize;
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_digits() {
        for (value, text) in
            [(1234.5, "1234"), (99.96, "100.0"), (5.678, "5.68"), (0.0123, "0.0123")]
        {
            assert_eq!(short(value), text);
        }
    }
}

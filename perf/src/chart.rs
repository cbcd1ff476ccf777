//! Draws results as a bar chart: one group per figure, one bar per peer.

use std::fmt::Write as _;

use crate::figures::{Figures, medians};
use crate::table::short;

/// The figures that a chart shows if they were measured, and which direction is better.
const SHOWN: [(&str, &str); 6] = [
    ("produced MB/s", "more is better"),
    ("consumed MB/s", "more is better"),
    ("CPU s/GiB", "less is better"),
    ("ack p99 ms", "less is better"),
    ("end to end p50 ms", "less is better"),
    ("end to end p99 ms", "less is better"),
];
const COLOURS: [&str; 6] = ["#0b6e4f", "#6bbf59", "#c0504d", "#e6a57e", "#4f6d9c", "#a7b8d6"];
const WIDTH: usize = 760;
const NAMES_WIDTH: usize = 170;
const BARS_WIDTH: usize = 480;
const LINE_HEIGHT: usize = 22;

/// Returns an SVG document. Bars are medians, scaled to the longest bar of their group.
pub(crate) fn chart(title: &str, peers: &[(String, Vec<Figures>)]) -> String {
    let medians: Vec<(&str, Figures)> =
        peers.iter().map(|(name, rounds)| (name.as_str(), medians(rounds))).collect();
    let (mut body, mut y) = (String::new(), 2 * LINE_HEIGHT);
    for (figure, better) in SHOWN {
        let of = |figures: &Figures| figures.get(figure).copied().unwrap_or(0.0);
        let most = medians.iter().map(|(_, figures)| of(figures)).fold(0.0, f64::max);
        if most == 0.0 {
            continue;
        }
        y += LINE_HEIGHT;
        text(&mut body, (0, y), &format!("{figure} ({better})"), "font-weight='bold'");
        for ((name, figures), colour) in medians.iter().zip(COLOURS.iter().cycle()) {
            y += LINE_HEIGHT;
            let (value, top) = (of(figures), y + 6 - LINE_HEIGHT);
            let width = (value / most * BARS_WIDTH as f64).round().max(1.0) as usize;
            text(&mut body, (0, y), name, "");
            let height = LINE_HEIGHT - 4;
            let _ = writeln!(
                body,
                "<rect x='{NAMES_WIDTH}' y='{top}' width='{width}' height='{height}' fill='{colour}'/>"
            );
            text(&mut body, (NAMES_WIDTH + width + 6, y), &short(value), "");
        }
        y += LINE_HEIGHT / 2;
    }
    let height = y + LINE_HEIGHT;
    text(&mut body, (0, LINE_HEIGHT), title, "font-size='17' font-weight='bold'");
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='-16 0 {WIDTH} {height}' width='{WIDTH}' \
         font-family='sans-serif' font-size='14' fill='#222'>\n\
         <rect x='-16' width='{WIDTH}' height='{height}' fill='white'/>\n{body}</svg>\n"
    )
}

fn text(body: &mut String, (x, y): (usize, usize), text: &str, style: &str) {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    let _ = writeln!(body, "<text x='{x}' y='{y}' {style}>{text}</text>");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_is_as_long_as_its_figure() {
        let peer = |name: &str, value| {
            (name.to_owned(), vec![Figures::from([("CPU s/GiB".to_owned(), value)])])
        };
        let chart = chart("a <b>", &[peer("one", 2.0), peer("two", 0.5)]);
        assert!(chart.contains("a &lt;b>"), "{chart}");
        assert_eq!(chart.matches("width='480'").count(), 1, "{chart}");
        assert_eq!(chart.matches("width='120'").count(), 1, "{chart}");
        assert!(!chart.contains("MB/s"), "{chart}");
    }
}

//! The README's figures are those of the manual, for the same load and with the right verdict.

/// The numbers of a text, and its quantiles such as `p99`.
fn numbers(text: &str) -> Vec<&str> {
    let ends_word = |letter: char| !letter.is_ascii_alphanumeric() && !".,".contains(letter);
    let words = text.split(ends_word).map(|word| word.trim_end_matches(['.', ',']));
    let starts_with_digit = |word: &str| word.starts_with(|first: char| first.is_ascii_digit());
    words.filter(|word| starts_with_digit(word.trim_start_matches('p'))).collect()
}

/// The numbers of each line. A table's row with an empty first cell continues the load above it.
fn manual_lines(manual: &str) -> Vec<Vec<&str>> {
    let mut load = Vec::new();
    let mut lines = Vec::new();
    for line in manual.lines() {
        if line.starts_with("| |") {
            lines.push([load.clone(), numbers(line)].concat());
        } else {
            load = numbers(line.split('|').nth(1).unwrap_or_default());
            lines.push(numbers(line));
        }
    }
    lines
}

/// Whether a row of our figure, Kafka's figure and a verdict says "won" or "lost" wrongly.
fn has_wrong_verdict(line: &str) -> bool {
    let cells: Vec<&str> = line.split('|').map(str::trim).collect();
    let [_, _, ours, kafka, verdict @ ("won" | "lost"), _] = cells[..] else { return false };
    let value = |cell| numbers(cell)[0].replace(',', "").parse::<f64>().unwrap();
    let (is_higher, is_lower) = (value(ours) > value(kafka), value(ours) < value(kafka));
    let is_won = if ours.ends_with("MB/s") { is_higher } else { is_lower };
    is_won != (verdict == "won")
}

/// Checks each line of the README's figures. Its numbers, those of the load too, must stand in one
/// line of the manual, in the same order.
pub fn faults(figures: &str, manual: &str) -> Vec<String> {
    let manual = manual_lines(manual);
    let mut faults = Vec::new();
    for line in figures.lines() {
        let wanted = numbers(line);
        let has_them = |known: &Vec<&str>| {
            let mut rest = known.iter();
            wanted.iter().all(|figure| rest.any(|number| number == figure))
        };
        if !manual.iter().any(has_them) {
            faults.push(format!("no line of docs/performance.md has the figures of: {line}"));
        }
        if has_wrong_verdict(line) {
            faults.push(format!("the verdict contradicts the figures: {line}"));
        }
    }
    faults
}

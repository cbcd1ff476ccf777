//! The result of a run as text.

use crate::cli::table::Table;
use crate::load::report::{Distribution, Part, Report};

/// The summary mentions CPU steal (time taken by other virtual machines) only from this fraction
/// on.
const STOLEN_SHARE_MIN: f64 = 0.01;
/// The quantile columns of the latency table.
const COLUMNS: [&str; 6] = ["p50", "p90", "p99", "p99.9", "p99.99", "max"];

/// Formats a number with thousands separators.
pub(super) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats milliseconds with about three significant digits.
pub(super) fn milliseconds(ms: f64) -> String {
    match ms {
        ..10.0 => format!("{ms:.2}"),
        ..100.0 => format!("{ms:.1}"),
        _ => format!("{ms:.0}"),
    }
}

pub(super) fn text(report: &Report) -> String {
    let mut text = String::new();
    for part in &report.parts {
        text += &of_part(part);
        text.push('\n');
    }
    if let Some(capacity) = report.capacity {
        text += &match capacity.records_per_second {
            Some(rate) => {
                format!("The objectives are met up to {} records/s.\n", count(rate as u64))
            }
            None => "The objectives were missed at every rate that was tried.\n".to_owned(),
        };
    }
    text
}

fn of_part(part: &Part) -> String {
    let throughput = |verb: &str, of: &crate::load::report::Throughput| {
        format!(
            "  {:.1} MB/s {verb}, {} records/s\n",
            of.mb_per_second,
            count(of.records_per_second.round() as u64)
        )
    };
    let mut text = format!("{}, {:.0} s\n", part.name, part.seconds);
    if part.acknowledged.records > 0 || part.consumed.records == 0 {
        text += &throughput("produced", &part.acknowledged);
    }
    if part.consumed.records > 0 {
        text += &throughput("consumed", &part.consumed);
    }
    let names = ["latency in ms"].into_iter().chain(COLUMNS);
    let mut table = Table::new(&names.collect::<Vec<_>>());
    latencies(&mut table, "acknowledged", &part.ack);
    if let Some(transactions) = &part.transactions {
        text += &format!("  {:.1} transactions/s\n", transactions.per_second);
        latencies(&mut table, "commit", &transactions.commit);
        latencies(&mut table, "EndTxn alone", &transactions.end_request);
    }
    latencies(&mut table, "end to end", &part.end_to_end);
    // A run at full speed has no send schedule to fall behind, so it omits this row.
    latencies(&mut table, "generator delay", &part.schedule_lag);
    if !table.is_empty() {
        text += &table.render(2);
    }
    let gib = part.gib();
    if gib > 0.0 {
        text +=
            &format!("  CPU seconds per GiB: {:.2} generator", part.generator_cpu_seconds / gib);
        text +=
            &part.broker_cpu_per_gib().map_or("\n".into(), |cpu| format!(", {cpu:.2} broker\n"));
    }
    if let Some(share) = part.stolen_share.filter(|share| *share >= STOLEN_SHARE_MIN) {
        text +=
            &format!("  CPU steal: {:.0} % (other virtual machines on this host)\n", share * 100.0);
    }
    if part.throttled_seconds > 0.0 {
        text += &format!("  throttled by quotas for {:.1} s\n", part.throttled_seconds);
    }
    for judgement in &part.judgements {
        let verdict = if judgement.holds { "met" } else { "missed" };
        let measured = judgement
            .measured_ms
            .map_or("no records were measured".to_owned(), |ms| format!("{} ms", milliseconds(ms)));
        text += &format!("  {} {verdict}: {measured}\n", judgement.objective);
    }
    for (error, count) in &part.errors {
        text += &format!("  {count} x {error}\n");
    }
    text
}

fn latencies(table: &mut Table, name: &str, of: &Distribution) {
    if of.count > 0 {
        let cells = COLUMNS.iter().map(|quantile| {
            milliseconds(of.quantiles_ms.get(*quantile).copied().unwrap_or_default())
        });
        table.row([name.to_owned()].into_iter().chain(cells).collect());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_easy_to_read() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(count), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!([0.123, 12.34, 1_234.5].map(milliseconds), ["0.12", "12.3", "1234"]);
    }
}

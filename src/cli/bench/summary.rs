//! The result of a run as text.

use crate::cli::table::Table;
use crate::load::report::{Distribution, Part, Report, milliseconds};
use crate::load::{Comparison, Judgement};
use crate::verdict::Verdict;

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

pub(super) fn text(report: &Report) -> String {
    let Some(other) = &report.against else { return of_cluster(report) };
    let each = report.clusters().map(|it| format!("== {}\n{}\n", it.cluster, of_cluster(it)));
    let mut comparison =
        Comparison::new(core::slice::from_ref(report), core::slice::from_ref(other));
    comparison.circumstances.retain(|it| it.0 == "acknowledgement");
    each.collect::<String>()
        + &super::compare::summary(&comparison, [&report.cluster, &other.cluster])
}

fn of_cluster(report: &Report) -> String {
    let mut text = String::new();
    for part in &report.parts {
        text += &of_part(part);
        text.push('\n');
    }
    if let Some(capacity) = report.capacity {
        let times = capacity
            .scale
            .map_or(String::new(), |it| format!("{it:.2} times the scenario's rates, "));
        let rate = capacity.records_per_second.map(|it| count(it.round() as u64));
        text.extend(
            rate.map(|rate| format!("The objectives are met up to {times}{rate} records/s.\n")),
        );
    }
    let of = &report.assessment;
    text += &format!("verdict: {}\n", of.verdict);
    for (kind, reasons) in [("", &of.failures), ("unknown: ", &of.unknown), ("note: ", &of.notes)] {
        text.extend(reasons.iter().map(|it| format!("  {kind}{it}\n")));
    }
    // Results from other machines carry names and messages.
    text.replace(|it: char| it.is_control() && it != '\n', "\u{fffd}")
}

/// Returns all judgements of a part, each after the words for its load and phase.
pub(super) fn judgements(part: &Part) -> Vec<(String, &Judgement)> {
    let mut all = Vec::from_iter(part.judgements.iter().map(|it| (String::new(), it)));
    for (kind, parts) in [("phase", &part.phases), ("load", &part.loads)] {
        for inner in parts {
            let own = judgements(inner).into_iter();
            all.extend(own.map(|(scope, it)| (format!("{kind} {}: {scope}", inner.name), it)));
        }
    }
    all
}

fn of_scenario(part: &Part) -> String {
    let columns =
        ["load", "phase", "asked/s", "records/s", "MB/s", "ack p99 ms", "e2e p99 ms", "e2e max ms"];
    let (mut table, mut text) = (Table::new(&columns), String::new());
    // A capture has too many phases and loads for a row each.
    let has_few = part.phases.len() * part.loads.len() <= 24;
    for load in &part.loads {
        for of in if has_few { &load.phases } else { core::slice::from_ref(load) } {
            let ms = |of: &Distribution, share| {
                if of.count > 0 { milliseconds(of.quantile_ms(share)) } else { "-".to_owned() }
            };
            let amount = if of.asked.produces { of.acknowledged } else { of.consumed };
            table.row(vec![
                load.name.clone(),
                if has_few { of.name.clone() } else { "all".to_owned() },
                of.offered_per_second.map_or("max".to_owned(), |it| count(it.round() as u64)),
                count(amount.records_per_second.round() as u64),
                format!("{:.1}", amount.mb_per_second),
                ms(&of.ack, 0.99),
                ms(&of.end_to_end, 0.99),
                ms(&of.end_to_end, 1.0),
            ]);
        }
        text.extend(
            load.caught_up_seconds
                .map(|it| format!("  {} read its backlog within {it} s\n", load.name)),
        );
    }
    for event in &part.events {
        let recovery = event.recovery_seconds.map(|it| format!("recovered after {it:.1} s"));
        let outcome = event.error.clone().or(recovery).unwrap_or_else(|| "no recovery".to_owned());
        text += &format!("  at {:.1} s, {}: {outcome}\n", event.began, event.name);
    }
    if let Some(it) = part.groups {
        text += &format!(
            "  groups: {} commits, {} rebalances, {} records read again\n",
            it.commits, it.rebalances, it.read_again
        );
    }
    if let Some(it) = &part.integrity {
        text += &format!(
            "  of {} acknowledged records, {} lost and {} doubled\n",
            count(it.checked),
            it.lost,
            it.doubled
        );
    }
    table.render(2) + &text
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
    if !part.loads.is_empty() {
        text += &of_scenario(part);
    }
    for (scope, it) in judgements(part) {
        let verdict = match it.verdict {
            Verdict::Passed => "met",
            Verdict::Unknown => "could not be judged",
            Verdict::Failed => "missed",
        };
        text += &format!("  {scope}{} {verdict}: {}\n", it.objective, it.reason);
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

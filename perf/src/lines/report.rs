//! Verdicts as Markdown: a table of conditions for each limit, and then a row for each line.

use super::goals::{Bottleneck, Bound, Condition, Line, Pairing, Reading};
use super::judge::{
    JudgedCondition, JudgedGoal, Outcomes, UsualRounds, Verdict, judge, paired_values, values,
};
use crate::figures::{BETTER_HALF, SECONDS, Spread};
use crate::table::short;

const TABLES: [(Option<Bottleneck>, &str); 3] = [
    (Some(Bottleneck::Processor), "The processor is the limit"),
    (Some(Bottleneck::Disk), "The disk is the limit"),
    (None, "Against the released binary"),
];
const COLUMNS: [&str; 11] = [
    "workload",
    "turns",
    "figure",
    "ours",
    "Kafka",
    "bare writer",
    "reference",
    "its value",
    "ratio",
    "bound",
    "verdict",
];
/// A smaller difference from Kafka is neither won nor lost.
const EVEN_SHARE: f64 = 0.03;

pub(super) fn report(title: &str, lines: &[Line], outcomes: &Outcomes) -> String {
    let head =
        format!("| {title} | {} |\n|---|{}", COLUMNS.join(" | "), "---|".repeat(COLUMNS.len()));
    let mut tables = String::new();
    let mut summary = format!("| {title} | | goals reached | verdict |\n|---|---|---|---|\n");
    for (limit, heading) in TABLES {
        let mut rows = String::new();
        for Line { name, title, goals, .. } in lines.iter().filter(|line| line.limit == limit) {
            let goals: Vec<JudgedGoal> = goals.iter().map(|goal| judge(goal, outcomes)).collect();
            for JudgedGoal { first, alternative } in &goals {
                rows += &row(name, first, outcomes);
                rows.extend(alternative.iter().map(|it| row(&format!("{name}, or"), it, outcomes)));
            }
            let verdicts = || goals.iter().map(JudgedGoal::verdict);
            let reached = verdicts().filter(|verdict| **verdict == Verdict::Reached).count();
            let verdict = words(&Verdict::of_all(verdicts()));
            summary +=
                &format!("| {name} | {title} | {reached} of {} | {verdict} |\n", goals.len());
        }
        if !rows.is_empty() {
            tables += &format!("## {heading}\n\n{head}\n{rows}\n");
        }
    }
    format!("{tables}## Verdicts\n\n{summary}")
}

/// Our figure as another peer has it under the same workload.
fn beside(ours: &Reading, peer: &str) -> Reading {
    let of = Pairing { workload: ours.of.workload.clone(), peer: peer.to_owned() };
    Reading { of, figure: ours.figure.clone() }
}

fn with_outliers(value: f64, outliers: &[f64]) -> String {
    let left_out: Vec<String> = outliers.iter().copied().map(short).collect();
    if left_out.is_empty() {
        short(value)
    } else {
        format!("{} (outliers: {})", short(value), left_out.join(", "))
    }
}

/// The figure of a Kafka with our layout. It is won only if each of our rounds beats each of Kafka's.
fn against_kafka(ours: &Reading, outcomes: &Outcomes) -> Option<String> {
    let theirs = beside(ours, &ours.of.peer.replace("millstream", "kafka"));
    let kafka = UsualRounds::of(&theirs, outcomes)?;
    let paired = paired_values(ours, Some(&theirs), outcomes).ok().and_then(Spread::over);
    let badness = |value| Bound::no_worse(&ours.figure).badness(value);
    let beats = |a: f64, b: f64| badness(a) + EVEN_SHARE * b < badness(b);
    let Spread { median, least, most } = kafka.spread;
    let halves = Reading { figure: format!("{}{BETTER_HALF}", theirs.figure), ..theirs };
    let least = values(&halves, outcomes).unwrap_or_default().into_iter().fold(least, f64::min);
    let cell = with_outliers(median, &kafka.outliers);
    let Some((ours, paired)) = values(ours, outcomes).ok().and_then(Spread::over).zip(paired)
    else {
        return Some(cell);
    };
    if beats(ours.least, most) && beats(ours.most, least) {
        return Some(cell + ", won");
    }
    let verdict = if beats(median, paired.median) { "lost" } else { "even" };
    Some(match short(paired.median) {
        then if then == short(ours.median) => format!("{cell}, {verdict}"),
        then => format!("{cell}, {verdict} (ours then: {then})"),
    })
}

/// The number of our turns that are judged, and the measured seconds of the shortest.
fn turns(Condition { ours, reference, .. }: &Condition, outcomes: &Outcomes) -> Option<String> {
    let seconds = Reading { figure: SECONDS.to_owned(), ..ours.clone() };
    let seconds = paired_values(&seconds, reference.as_ref(), outcomes).ok()?;
    Some(format!("{} x {} s", seconds.len(), Spread::over(seconds.clone())?.least))
}

fn row(label: &str, judged: &JudgedCondition, outcomes: &Outcomes) -> String {
    let Condition { ours, reference, bound, worst_round, within_spread } = &judged.condition;
    let bare_writer = UsualRounds::of(&beside(ours, "limit:write-once"), outcomes);
    let number =
        |value: Option<f64>| value.filter(|it| it.is_finite()).map(short).unwrap_or_default();
    let Reading { of, figure } = ours;
    let cells = [
        label.to_owned(),
        match of.peer.as_str() {
            "millstream" => of.workload.clone(),
            peer => format!("{}, {peer}", of.workload),
        },
        turns(&judged.condition, outcomes).unwrap_or_default(),
        if *worst_round { format!("{figure}, worst round") } else { figure.clone() },
        number(judged.ours),
        against_kafka(ours, outcomes).unwrap_or_default(),
        bare_writer.map(|it| with_outliers(it.spread.median, &it.outliers)).unwrap_or_default(),
        reference.as_ref().map(|reference| difference(reference, ours)).unwrap_or_default(),
        judged.reference.map(|it| with_outliers(it, &judged.outliers)).unwrap_or_default(),
        number(judged.ours.zip(judged.reference).map(|(ours, reference)| ours / reference)),
        if *within_spread { format!("{bound}, or within its spread") } else { bound.to_string() },
        words(&judged.verdict),
    ];
    format!("| {} |\n", cells.join(" | "))
}

/// Names a reference by the parts in which it differs from our side.
fn difference(reference: &Reading, ours: &Reading) -> String {
    let parts = [
        (&reference.of.workload, &ours.of.workload),
        (&reference.of.peer, &ours.of.peer),
        (&reference.figure, &ours.figure),
    ];
    let different = parts.into_iter().filter(|(theirs, ours)| theirs != ours);
    different.map(|(theirs, _)| theirs.as_str()).collect::<Vec<_>>().join(", ")
}

fn words(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Reached => "reached".to_owned(),
        Verdict::NotReached(None) => "not reached".to_owned(),
        Verdict::NotReached(Some(reason)) => format!("not reached ({reason})"),
        Verdict::NotMeasured(reason) => format!("not measured ({reason})"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::goals::select;
    use super::*;

    #[test]
    fn a_win_needs_all_rounds() {
        let cell = |figure: &str, ours: &[f64], kafka: &[f64]| {
            let of = |peer: &str| Pairing { workload: "w".to_owned(), peer: peer.to_owned() };
            let rounds =
                |all: &[f64]| Ok(all.iter().map(|it| [(figure.to_owned(), *it)].into()).collect());
            let outcomes = [(of("millstream"), rounds(ours)), (of("kafka"), rounds(kafka))].into();
            against_kafka(&Reading { of: of("millstream"), figure: figure.to_owned() }, &outcomes)
                .unwrap()
        };
        assert_eq!(cell("ms", &[8.0, 9.0], &[10.0, 12.0]), "11.0, won");
        assert_eq!(cell("ms", &[1.0, 11.0], &[10.0, 12.0]), "11.0, even");
        assert_eq!(cell("ms", &[20.0], &[13.0, 410.0]), "13.0 (outliers: 410), lost");
        assert_eq!(cell("ms", &[12.0, 8.0, 6.0], &[10.0]), "10.0, lost (ours then: 12.0)");
        assert_eq!(cell("MB/s", &[30.0], &[60.0]), "60.0, lost");
        assert_eq!(cell("MB/s", &[70.0], &[60.0]), "60.0, won");
    }

    #[test]
    fn a_tail_must_also_beat_the_better_half_of_kafkas_turn() {
        let cell = |half: f64| {
            let of = |peer: &str| Pairing { workload: "w".to_owned(), peer: peer.to_owned() };
            let kafka = [("ms".to_owned(), 20.0), (format!("ms{BETTER_HALF}"), half)];
            let ours = [("ms".to_owned(), 10.0)];
            let outcomes =
                [(of("millstream"), Ok(vec![ours.into()])), (of("kafka"), Ok(vec![kafka.into()]))];
            let reading = Reading { of: of("millstream"), figure: "ms".to_owned() };
            against_kafka(&reading, &outcomes.into()).unwrap()
        };
        assert_eq!([cell(10.0), cell(15.0)], ["20.0, even", "20.0, won"]);
    }

    #[test]
    fn each_condition_has_a_row_even_if_it_was_not_measured() {
        let ours = Pairing { workload: "stream".to_owned(), peer: "millstream".to_owned() };
        let figures = [("ack p50 ms".to_owned(), 4.0), ("ack p99 ms".to_owned(), 40.0)];
        let outcomes = Outcomes::from([(ours, Ok(vec![figures.into()]))]);
        let text = report("line", &select(&["tail".to_owned()]).unwrap(), &outcomes);
        for row in [
            "| tail | stream |  | ack p99 ms | 40.0 |  |  | kafka |  |  | <= 0.5 | not measured (kafka had no turn) |",
            "| tail | stream |  | ack p99 ms | 40.0 |  |  | ack p50 ms | 4.00 | 10.0 | <= 3 | not reached |",
            "| 0 of 3 | not reached |",
        ] {
            assert!(text.contains(row), "{text}");
        }
    }
}

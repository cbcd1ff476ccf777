//! Verdicts as Markdown: a row for each condition, and then a row for each line.

use super::goals::{Condition, Line, Reading};
use super::judge::{JudgedCondition, JudgedGoal, Outcomes, Verdict, judge};
use crate::table::short;

pub(super) fn report(title: &str, lines: &[Line], outcomes: &Outcomes) -> String {
    let mut conditions = format!(
        "| {title} | workload | figure | ours | reference | its value | ratio | bound | verdict |\n\
         |---|---|---|---|---|---|---|---|---|\n"
    );
    let mut summary = format!("| {title} | | goals reached | verdict |\n|---|---|---|---|\n");
    for Line { number, title, goals } in lines {
        let goals: Vec<JudgedGoal> = goals.iter().map(|goal| judge(goal, outcomes)).collect();
        for JudgedGoal { first, alternative } in &goals {
            conditions += &row(&number.to_string(), first);
            conditions.extend(alternative.iter().map(|it| row(&format!("{number}, or"), it)));
        }
        let verdicts = || goals.iter().map(JudgedGoal::verdict);
        let reached = verdicts().filter(|verdict| **verdict == Verdict::Reached).count();
        let verdict = words(&Verdict::of_all(verdicts()));
        summary += &format!("| {number} | {title} | {reached} of {} | {verdict} |\n", goals.len());
    }
    format!("{conditions}\n{summary}")
}

fn row(label: &str, judged: &JudgedCondition) -> String {
    let Condition { ours, reference, bound, worst_round } = &judged.condition;
    let number =
        |value: Option<f64>| value.filter(|it| it.is_finite()).map(short).unwrap_or_default();
    let Reading { of, figure } = ours;
    let cells = [
        label.to_owned(),
        match of.peer.as_str() {
            "millstream" => of.workload.clone(),
            peer => format!("{}, {peer}", of.workload),
        },
        if *worst_round { format!("{figure}, worst round") } else { figure.clone() },
        number(judged.ours),
        reference.as_ref().map(|reference| difference(reference, ours)).unwrap_or_default(),
        number(judged.reference),
        number(judged.ours.zip(judged.reference).map(|(ours, reference)| ours / reference)),
        bound.to_string(),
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
    use super::super::goals::{Pairing, select};
    use super::*;

    #[test]
    fn each_condition_has_a_row_even_if_it_was_not_measured() {
        let ours = Pairing { workload: "stream".to_owned(), peer: "millstream".to_owned() };
        let figures = [("ack p50 ms".to_owned(), 4.0), ("ack p99 ms".to_owned(), 40.0)];
        let outcomes = Outcomes::from([(ours, Ok(vec![figures.into()]))]);
        let text = report("line", &select(&[1]).unwrap(), &outcomes);
        for row in [
            "| 1 | stream | ack p99 ms | 40.0 | kafka |  |  | <= 0.5 | not measured (kafka had no turn) |",
            "| 1 | stream | ack p99 ms | 40.0 | ack p50 ms | 4.00 | 10.0 | <= 3 | not reached |",
            "| 0 of 3 | not reached |",
        ] {
            assert!(text.contains(row), "{text}");
        }
    }
}

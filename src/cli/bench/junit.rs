//! The result as JUnit XML: a test case for each objective, and one for the whole verdict.

use super::summary::judgements;
use crate::load::report::Report;
use crate::verdict::Verdict;

pub(super) fn xml(report: &Report) -> String {
    let suites: String = report.clusters().map(suite).collect();
    format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n{suites}</testsuites>\n")
}

fn suite(report: &Report) -> String {
    let (of, mut cases) = (&report.assessment, Vec::new());
    // The misses of a search for the capacity are no failures.
    for (number, part) in (1..).zip(&report.parts).filter(|_| report.capacity.is_none()) {
        let run = if report.parts.len() > 1 { format!("{number}: ") } else { String::new() };
        for (scope, it) in judgements(part) {
            let name = format!("{run}{scope}{}", it.objective);
            cases.push((part.name.as_str(), name, it.verdict, it.reason.clone()));
        }
    }
    cases.push((
        "run",
        "verdict".to_owned(),
        of.verdict,
        [&of.failures[..], &of.unknown].concat().join("; "),
    ));
    let count = |verdict| cases.iter().filter(|it| it.2 == verdict).count();
    let mut text = format!(
        "  <testsuite name=\"millstream bench {}\" tests=\"{}\" failures=\"{}\" errors=\"{}\" time=\"{}\">\n",
        escaped(&report.cluster),
        cases.len(),
        count(Verdict::Failed),
        count(Verdict::Unknown),
        report.parts.iter().map(|it| it.seconds).sum::<f64>()
    );
    for (class, name, verdict, reason) in &cases {
        let reason = escaped(reason);
        let content = match verdict {
            Verdict::Passed => format!("<system-out>{reason}</system-out>"),
            Verdict::Failed => format!("<failure message=\"{reason}\"/>"),
            // CI would show a skipped test as green.
            Verdict::Unknown => format!("<error message=\"{verdict}: {reason}\"/>"),
        };
        let (class, name) = (escaped(class), escaped(name));
        text +=
            &format!("    <testcase classname=\"{class}\" name=\"{name}\">{content}</testcase>\n");
    }
    text + "  </testsuite>\n"
}

fn escaped(text: &str) -> String {
    let text =
        text.replace(|it: char| it.is_control() || matches!(it, '\u{fffe}' | '\u{ffff}'), " ");
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

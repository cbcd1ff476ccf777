//! The goals of `lines.toml`.

use std::fmt;

use serde::Deserialize;

use crate::Result;

/// Suffix of a peer's name that selects the binary given with `--released`.
pub(super) const RELEASED: &str = "@released";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LinesFile {
    line: Vec<Line>,
}

/// One aspect of performance. A line is reached when all of its goals are.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Line {
    pub(super) number: u32,
    pub(super) title: String,
    #[serde(rename = "goal")]
    pub(super) goals: Vec<Goal>,
}

/// A bound for one of our figures, or for its ratio to a reference.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Goal {
    workload: String,
    #[serde(default = "millstream")]
    peer: String,
    figure: String,
    reference: Option<Reference>,
    bound: Bound,
    /// Judge the worst round instead of the medians, to catch defects that show only in some turns.
    #[serde(default)]
    worst_round: bool,
    /// Another way to reach the goal.
    pub(super) or: Option<Alternative>,
}

fn millstream() -> String {
    "millstream".to_owned()
}

/// The figure that a goal compares with. Omitted keys default to those of the goal.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Reference {
    workload: Option<String>,
    peer: Option<String>,
    figure: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Alternative {
    /// Defaults to the figure of the goal.
    figure: Option<String>,
    reference: Reference,
    bound: Bound,
    /// If set, the alternative applies only if its reference would itself miss the goal.
    #[serde(default)]
    pub(super) if_reference_misses: bool,
}

/// Written as `< 1`, `<= 0.5` or `>= 2`.
#[derive(Clone, Copy, PartialEq, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(super) enum Bound {
    Below(f64),
    AtMost(f64),
    AtLeast(f64),
}

impl TryFrom<String> for Bound {
    type Error = String;

    fn try_from(text: String) -> std::result::Result<Self, String> {
        match text.split_once(' ').map(|(relation, number)| (relation, number.parse())) {
            Some(("<", Ok(limit))) => Ok(Self::Below(limit)),
            Some(("<=", Ok(limit))) => Ok(Self::AtMost(limit)),
            Some((">=", Ok(limit))) => Ok(Self::AtLeast(limit)),
            _ => Err(format!("bound {text:?}: expected <, <= or >=, a space and a number")),
        }
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Below(limit) => write!(f, "< {limit}"),
            Self::AtMost(limit) => write!(f, "<= {limit}"),
            Self::AtLeast(limit) => write!(f, ">= {limit}"),
        }
    }
}

impl Bound {
    pub(super) fn holds(self, value: f64) -> bool {
        match self {
            Self::Below(limit) => value < limit,
            Self::AtMost(limit) => value <= limit,
            Self::AtLeast(limit) => value >= limit,
        }
    }

    /// Grows as the value gets worse.
    pub(super) fn badness(self, value: f64) -> f64 {
        if matches!(self, Self::AtLeast(_)) { -value } else { value }
    }
}

/// One peer under one workload. Measured only once, even if several goals use it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Pairing {
    pub(super) workload: String,
    pub(super) peer: String,
}

impl Pairing {
    /// Whether the peer is the build that is being judged.
    pub(super) fn is_ours(&self) -> bool {
        self.peer.starts_with("millstream") && !self.peer.ends_with(RELEASED)
    }
}

/// One figure of a pairing.
#[derive(Clone, Debug)]
pub(super) struct Reading {
    pub(super) of: Pairing,
    pub(super) figure: String,
}

/// A goal or its alternative, with all defaults filled in.
#[derive(Clone, Debug)]
pub(super) struct Condition {
    pub(super) ours: Reading,
    pub(super) reference: Option<Reading>,
    pub(super) bound: Bound,
    pub(super) worst_round: bool,
}

impl Condition {
    pub(super) fn readings(&self) -> impl Iterator<Item = &Reading> {
        std::iter::once(&self.ours).chain(&self.reference)
    }
}

impl Goal {
    pub(super) fn condition(&self) -> Condition {
        self.resolve(&self.figure, self.reference.as_ref(), self.bound)
    }

    pub(super) fn alternative(&self) -> Option<Condition> {
        let Alternative { figure, reference, bound, .. } = self.or.as_ref()?;
        Some(self.resolve(figure.as_ref().unwrap_or(&self.figure), Some(reference), *bound))
    }

    fn resolve(&self, figure: &str, reference: Option<&Reference>, bound: Bound) -> Condition {
        let reading = |workload: &str, peer: &str, figure: &str| Reading {
            of: Pairing { workload: workload.to_owned(), peer: peer.to_owned() },
            figure: figure.to_owned(),
        };
        let reference = reference.map(|it| {
            reading(
                it.workload.as_deref().unwrap_or(&self.workload),
                it.peer.as_deref().unwrap_or(&self.peer),
                it.figure.as_deref().unwrap_or(figure),
            )
        });
        let ours = reading(&self.workload, &self.peer, figure);
        Condition { ours, reference, bound, worst_round: self.worst_round }
    }
}

/// The lines with these numbers, or all lines if `numbers` is empty.
pub(super) fn select(numbers: &[u32]) -> Result<Vec<Line>> {
    let LinesFile { line: mut lines } = toml::from_str(include_str!("../../lines.toml"))?;
    if let Some(unknown) = numbers.iter().find(|it| lines.iter().all(|line| line.number != **it)) {
        return Err(format!("no line {unknown}: there are 1 to {}", lines.len()).into());
    }
    lines.retain(|line| numbers.is_empty() || numbers.contains(&line.number));
    Ok(lines)
}

/// The figures that the lines need, in the order of the file.
pub(super) fn readings(lines: &[Line]) -> Vec<Reading> {
    let goals = lines.iter().flat_map(|line| &line.goals);
    let conditions = goals.flat_map(|goal| [Some(goal.condition()), goal.alternative()]).flatten();
    conditions.flat_map(|it| [Some(it.ours), it.reference]).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::NAMES;
    use crate::turn::Contender;
    use crate::workload;

    #[test]
    fn goals_name_workloads_peers_and_figures_that_exist() {
        let lines = select(&[]).unwrap();
        assert!(lines.iter().map(|line| line.number).eq(1..=12));
        for Reading { of, figure } in readings(&lines) {
            let found = workload::find(&of.workload).unwrap();
            assert!(found.iter().map(|it| &it.name).eq([&of.workload]), "{of:?}");
            assert!(Contender::find(&of.peer).is_ok(), "{of:?}");
            assert!(NAMES.contains(&figure.as_str()), "{figure}");
        }
    }

    #[test]
    fn lines_are_selected_by_number() {
        assert!(select(&[7, 2]).unwrap().iter().map(|line| line.number).eq([2, 7]));
        assert!(select(&[1, 13]).is_err());
    }

    #[test]
    fn a_bound_includes_its_limit_unless_it_is_strict() {
        let holds = |text: &str| {
            let bound = Bound::try_from(text.to_owned()).unwrap();
            assert_eq!(bound.to_string(), text);
            [1.0, 2.0, 3.0].map(|value| bound.holds(value))
        };
        assert_eq!(holds("< 2"), [true, false, false]);
        assert_eq!(holds("<= 2"), [true, true, false]);
        assert_eq!(holds(">= 2"), [false, true, true]);
        assert!(Bound::try_from("= 2".to_owned()).is_err());
    }
}

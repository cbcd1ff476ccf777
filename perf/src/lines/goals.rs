//! The goals of `lines.toml`.

use std::collections::BTreeSet;
use std::fmt;

use serde::Deserialize;

use crate::Result;
use crate::figures::{DEVICE_READS, DISK_SHARE, DISK_WARNINGS};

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
    pub(super) name: String,
    pub(super) title: String,
    /// Decides the table of the report. A line that repeats others has a table of its own.
    pub(super) limit: Option<Bottleneck>,
    /// Peers whose figures stand beside ours, whether or not a goal needs them.
    #[serde(default)]
    shows: Vec<String>,
    /// Lines whose figures must not be worse than those of the released binary.
    #[serde(default)]
    repeats: Vec<String>,
    #[serde(default, rename = "goal")]
    pub(super) goals: Vec<Goal>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Bottleneck {
    Processor,
    Disk,
}

impl Line {
    fn is_named(&self, name: &str) -> bool {
        match name {
            "processor" => self.limit == Some(Bottleneck::Processor),
            "disk" => self.limit == Some(Bottleneck::Disk),
            _ => self.name == name,
        }
    }

    pub(super) fn shown(&self) -> impl Iterator<Item = Pairing> {
        self.goals.iter().flat_map(|goal| {
            self.shows
                .iter()
                .map(|peer| Pairing { workload: goal.workload.clone(), peer: peer.clone() })
        })
    }

    /// A goal for each of our figures in the lines that this one repeats.
    fn repeated_goals(&self, all: &[Self]) -> Vec<Goal> {
        let lines = all.iter().filter(|line| self.repeats.contains(&line.name));
        let conditions = lines.flat_map(|line| &line.goals).map(Goal::condition);
        let readings = conditions.flat_map(|it| [Some(it.ours), it.reference]).flatten();
        // Device reads only prove that background work ran.
        let ours: BTreeSet<Reading> =
            readings.filter(|it| it.of.is_ours() && it.figure != DEVICE_READS).collect();
        let goal = |Reading { of: Pairing { workload, peer }, figure }| Goal {
            reference: Some(Reference {
                workload: None,
                peer: Some(format!("{peer}{RELEASED}")),
                figure: None,
            }),
            bound: Bound::no_worse(&figure),
            workload,
            peer,
            figure,
            worst_round: false,
            within_spread: true,
            or: None,
        };
        ours.into_iter().map(goal).collect()
    }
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
    /// Our median may miss the bound by the range of the reference's rounds.
    #[serde(default)]
    within_spread: bool,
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
    /// The bound for the ratio of a figure that is at least as good as its reference.
    pub(super) fn no_worse(figure: &str) -> Self {
        let is_rate = ["MB/s", "a second", "per CPU s"].iter().any(|unit| figure.ends_with(unit));
        if is_rate || [DISK_SHARE, DISK_WARNINGS].contains(&figure) {
            Self::AtLeast(1.0)
        } else {
            Self::AtMost(1.0)
        }
    }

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

    /// Whether `name` is the peer's name, or its kind.
    pub(super) fn has_peer(&self, name: &str) -> bool {
        match name {
            "ours" => self.is_ours(),
            "released" => self.peer.ends_with(RELEASED),
            "kafka" | "limit" => self.peer.starts_with(name),
            _ => self.peer == name,
        }
    }
}

/// One figure of a pairing.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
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
    pub(super) within_spread: bool,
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
        Condition {
            ours,
            reference,
            bound,
            worst_round: self.worst_round,
            within_spread: self.within_spread,
        }
    }
}

/// The lines with these names, or all lines if `names` is empty.
pub(super) fn select(names: &[String]) -> Result<Vec<Line>> {
    let LinesFile { line: mut lines } = crate::read_definitions("lines.toml")?;
    let mut used = names.iter().chain(lines.iter().flat_map(|line| &line.repeats));
    if let Some(unknown) = used.find(|name| !lines.iter().any(|line| line.is_named(name))) {
        let known: Vec<&str> = lines.iter().map(|line| line.name.as_str()).collect();
        return Err(format!("no line {unknown}: there are {}", known.join(", ")).into());
    }
    for at in 0..lines.len() {
        let repeated = lines[at].repeated_goals(&lines);
        lines[at].goals.extend(repeated);
    }
    lines.retain(|line| names.is_empty() || names.iter().any(|name| line.is_named(name)));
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
        assert_eq!(BTreeSet::from_iter(lines.iter().map(|line| &line.name)).len(), lines.len());
        assert!(
            lines
                .iter()
                .all(|line| !line.goals.is_empty()
                    && line.limit.is_some() == line.repeats.is_empty())
        );
        assert!(
            lines.iter().flat_map(Line::shown).all(|it| Contender::find(&it.peer, None).is_ok())
        );
        for Reading { of, figure } in readings(&lines) {
            let found = workload::find(&of.workload).unwrap();
            assert!(found.iter().map(|it| &it.name).eq([&of.workload]), "{of:?}");
            assert!(Contender::find(&of.peer, None).is_ok(), "{of:?}");
            assert!(NAMES.contains(&figure.as_str()), "{figure}");
        }
    }

    #[test]
    fn lines_are_selected_by_name_or_by_limit() {
        let lines = select(&["shards".to_owned(), "disk".to_owned()]).unwrap();
        let has = |name| lines.iter().any(|line| line.name == name);
        assert_eq!(["shards", "hung-disk", "cpu"].map(has), [true, true, false]);
        assert!(select(&["1".to_owned()]).is_err());
    }

    #[test]
    fn a_repeated_figure_is_compared_with_the_released_binary_in_its_direction() {
        let lines = select(&["no-regression".to_owned()]).unwrap();
        assert!(readings(&lines).iter().all(|it| it.of.is_ours() || it.of.has_peer("released")));
        let bound = |figure| lines[0].goals.iter().find(|it| it.figure == figure).unwrap().bound;
        assert_eq!(
            ["records per CPU s", "CPU s/GiB"].map(bound),
            [Bound::AtLeast(1.0), Bound::AtMost(1.0)]
        );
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

//! Decides from figures whether goals are reached. Performs no I/O.

use std::collections::BTreeMap;

use super::goals::{Bound, Condition, Goal, Pairing, Reading};
use crate::figures::{BETTER_HALF, ERRORS, Figures, Spread};

/// A round of a reference is an outlier if it is this many times worse than the reference's best
/// round or half of a turn.
const OUTLIER_FACTOR: f64 = 3.0;

/// For each pairing, the figures of each round, or the reason why it was not measured.
pub(super) type Outcomes = BTreeMap<Pairing, Result<Vec<Figures>, String>>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Reached,
    /// Carries a reason if the figures alone do not explain the miss.
    NotReached(Option<String>),
    NotMeasured(String),
}

impl Verdict {
    /// The verdict on several goals that must all be reached.
    pub(super) fn of_all<'a>(verdicts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut all = Self::Reached;
        for verdict in verdicts {
            match verdict {
                Self::NotReached(_) => return Self::NotReached(None),
                Self::NotMeasured(_) if all == Self::Reached => all = verdict.clone(),
                Self::NotMeasured(_) | Self::Reached => {}
            }
        }
        all
    }
}

#[derive(Debug)]
pub(super) struct JudgedCondition {
    pub(super) condition: Condition,
    pub(super) ours: Option<f64>,
    pub(super) reference: Option<f64>,
    /// The rounds that were left out of `reference`.
    pub(super) outliers: Vec<f64>,
    pub(super) verdict: Verdict,
}

#[derive(Debug)]
pub(super) struct JudgedGoal {
    pub(super) first: JudgedCondition,
    pub(super) alternative: Option<JudgedCondition>,
}

impl JudgedGoal {
    /// Either condition is enough. A miss is certain only if both were measured.
    pub(super) fn verdict(&self) -> &Verdict {
        match (&self.first.verdict, self.alternative.as_ref().map(|it| &it.verdict)) {
            (_, Some(other @ Verdict::Reached))
            | (Verdict::NotReached(_), Some(other @ Verdict::NotMeasured(_))) => other,
            (first, _) => first,
        }
    }
}

pub(super) fn judge(goal: &Goal, outcomes: &Outcomes) -> JudgedGoal {
    let first = judge_condition(goal.condition(), outcomes);
    let mut alternative = goal.alternative().map(|it| judge_condition(it, outcomes));
    if goal.or.as_ref().is_some_and(|or| or.if_reference_misses)
        && let Some(judged) = alternative.as_mut().filter(|it| it.verdict == Verdict::Reached)
        && let Some(stand_in) = judged.condition.reference.clone()
    {
        let reason = format!("does not apply: {} meets the bound above", stand_in.of.peer);
        let in_our_place = Condition { ours: stand_in, ..goal.condition() };
        judged.verdict = match judge_condition(in_our_place, outcomes).verdict {
            Verdict::Reached => Verdict::NotReached(Some(reason)),
            Verdict::NotReached(_) => Verdict::Reached,
            unknown @ Verdict::NotMeasured(_) => unknown,
        };
    }
    JudgedGoal { first, alternative }
}

fn judge_condition(condition: Condition, outcomes: &Outcomes) -> JudgedCondition {
    let ours = paired_values(&condition.ours, condition.reference.as_ref(), outcomes);
    let reference = condition.reference.as_ref().map(|it| values(it, outcomes)).transpose();
    let unknown = ours.as_ref().err().or(reference.as_ref().err()).cloned();
    let (ours, rounds) = (ours.unwrap_or_default(), reference.ok().flatten());
    let usual = condition.reference.as_ref().and_then(|it| UsualRounds::of(it, outcomes));
    let usual = usual.filter(|_| !condition.worst_round);
    let (ours, reference) = match &unknown {
        None if condition.worst_round => worst_round(&condition, &ours, rounds.as_deref()),
        _ => (median(ours), usual.as_ref().map(|it| it.spread.median)),
    };
    let tolerant = usual.as_ref().filter(|_| condition.within_spread);
    let tolerance =
        tolerant.map_or(0.0, |it| condition.bound.badness(it.spread.most - it.spread.least));
    let judged =
        ours.map(|ours| (ours - tolerance) / reference.unwrap_or(1.0)).filter(|it| it.is_finite());
    let verdict = match (errors(&condition, outcomes), unknown, judged) {
        (Some(errors), ..) => Verdict::NotReached(Some(errors)),
        (_, Some(reason), _) => Verdict::NotMeasured(reason),
        (.., None) => Verdict::NotMeasured("the reference is 0".to_owned()),
        (.., Some(judged)) if condition.bound.holds(judged) => Verdict::Reached,
        _ if tolerant.is_some_and(|it| it.count < 2) => {
            Verdict::NotMeasured("worse, but the spread needs another round".to_owned())
        }
        _ => Verdict::NotReached(None),
    };
    let outliers = usual.map(|it| it.outliers).unwrap_or_default();
    JudgedCondition { condition, ours, reference, outliers, verdict }
}

/// The rounds of a reference without its bad outliers, which would count as our win. The judged side
/// keeps its outliers.
pub(super) struct UsualRounds {
    /// If all rounds are outliers, this is the best half of a turn.
    pub(super) spread: Spread,
    count: usize,
    pub(super) outliers: Vec<f64>,
}

impl UsualRounds {
    pub(super) fn of(reading: &Reading, outcomes: &Outcomes) -> Option<Self> {
        let rounds = values(reading, outcomes).ok()?;
        let half =
            Reading { figure: format!("{}{BETTER_HALF}", reading.figure), ..reading.clone() };
        let all =
            Spread::over([rounds.clone(), values(&half, outcomes).unwrap_or_default()].concat())?;
        let is_usual = |value: &f64| match Bound::no_worse(&reading.figure) {
            Bound::AtLeast(_) => value * OUTLIER_FACTOR >= all.most,
            Bound::AtMost(_) | Bound::Below(_) => *value <= all.least * OUTLIER_FACTOR,
        };
        let (usual, outliers): (Vec<f64>, _) = rounds.into_iter().partition(is_usual);
        let count = usual.len();
        Some(Self {
            spread: Spread::over(usual).or(Spread::over(vec![all.least]))?,
            count,
            outliers,
        })
    }
}

/// The figure in each round. Fails unless every round has it.
pub(super) fn values(reading: &Reading, outcomes: &Outcomes) -> Result<Vec<f64>, String> {
    let Reading { of, figure } = reading;
    let rounds = outcomes.get(of).map(Result::as_ref).transpose().map_err(Clone::clone)?;
    let rounds = rounds.filter(|rounds| !rounds.is_empty());
    let rounds = rounds.ok_or_else(|| format!("{} had no turn", of.peer))?;
    let values: Option<Vec<f64>> = rounds.iter().map(|it| it.get(figure).copied()).collect();
    values.ok_or_else(|| format!("a turn of {} has no {figure}", of.peer))
}

/// Our figure in the rounds in which `other` had a turn too. A shared host can double its speed
/// between rounds, so later ones say nothing about the ratio.
pub(super) fn paired_values(
    ours: &Reading,
    other: Option<&Reading>,
    outcomes: &Outcomes,
) -> Result<Vec<f64>, String> {
    let mut ours = values(ours, outcomes)?;
    if let Some(Ok(other)) = other.map(|it| values(it, outcomes)) {
        ours.truncate(other.len());
    }
    Ok(ours)
}

fn median(values: Vec<f64>) -> Option<f64> {
    Spread::over(values).map(|spread| spread.median)
}

/// Our value and the reference's in the round with the worst ratio.
fn worst_round(
    condition: &Condition,
    ours: &[f64],
    reference: Option<&[f64]>,
) -> (Option<f64>, Option<f64>) {
    let reference_at = |round: usize| reference.and_then(|values| values.get(round).copied());
    let badness =
        |round: usize| condition.bound.badness(ours[round] / reference_at(round).unwrap_or(1.0));
    let worst = (0..ours.len()).max_by(|a, b| badness(*a).total_cmp(&badness(*b)));
    (worst.map(|round| ours[round]), worst.and_then(reference_at))
}

/// Describes the errors of our build in any round, on either side of the condition. Errors of other
/// peers are ignored: Kafka refuses transactional requests in normal operation.
fn errors(condition: &Condition, outcomes: &Outcomes) -> Option<String> {
    let mut pairings = condition.readings().map(|it| &it.of).filter(|of| of.is_ours());
    pairings.find_map(|of| {
        let rounds = outcomes.get(of)?.as_ref().ok()?;
        let count: f64 = rounds.iter().filter_map(|round| round.get(ERRORS)).sum();
        (count > 0.0).then(|| format!("{count} errors with {} in {}", of.peer, of.workload))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MISSED: Verdict = Verdict::NotReached(None);
    const HALF_OF_KAFKA: &str = "reference = { peer = 'kafka' }\nbound = '<= 0.5'";

    /// Each peer's figure `x`, round by round.
    fn outcomes(peers: &[(&str, &[f64])]) -> Outcomes {
        let round = |value: &f64| Figures::from([("x".to_owned(), *value)]);
        peers.iter().map(|(peer, x)| (pairing(peer), Ok(x.iter().map(round).collect()))).collect()
    }

    fn pairing(peer: &str) -> Pairing {
        Pairing { workload: "w".to_owned(), peer: peer.to_owned() }
    }

    fn add_error(outcomes: &mut Outcomes, peer: &str) {
        let rounds = outcomes.get_mut(&pairing(peer)).unwrap().as_mut().unwrap();
        rounds[0].insert(ERRORS.to_owned(), 1.0);
    }

    fn verdict(goal: &str, outcomes: &Outcomes) -> Verdict {
        let goal = toml::from_str(&format!("workload = 'w'\nfigure = 'x'\n{goal}")).unwrap();
        judge(&goal, outcomes).verdict().clone()
    }

    #[test]
    fn the_ratio_of_the_medians_is_judged() {
        let with = |ours| outcomes(&[("millstream", ours), ("kafka", &[4.0, 10.0, 11.0])]);
        assert_eq!(verdict(HALF_OF_KAFKA, &with(&[90.0, 5.0, 4.0])), Verdict::Reached);
        assert_eq!(verdict(HALF_OF_KAFKA, &with(&[0.1, 5.1, 6.0])), MISSED);
    }

    #[test]
    fn rounds_without_a_turn_of_the_reference_are_not_judged() {
        let with = |ours| outcomes(&[("millstream", ours), ("kafka", &[10.0])]);
        assert_eq!(verdict(HALF_OF_KAFKA, &with(&[6.0, 3.0, 2.0])), MISSED);
        assert_eq!(verdict(HALF_OF_KAFKA, &with(&[4.0, 8.0, 9.0])), Verdict::Reached);
    }

    #[test]
    fn outliers_of_the_reference_are_not_a_win() {
        let with = |kafka| outcomes(&[("millstream", &[8.0]), ("kafka", kafka)]);
        assert_eq!(verdict(HALF_OF_KAFKA, &with(&[410.0, 13.0, 500.0])), MISSED);
        assert_eq!(verdict(HALF_OF_KAFKA, &with(&[410.0, 17.0, 500.0])), Verdict::Reached);
        for (half, expected) in [(13.0, MISSED), (300.0, Verdict::Reached)] {
            let mut all = with(&[410.0]);
            let rounds = all.get_mut(&pairing("kafka")).unwrap().as_mut().unwrap();
            rounds[0].insert(format!("x{BETTER_HALF}"), half);
            assert_eq!(verdict(HALF_OF_KAFKA, &all), expected);
        }
    }

    #[test]
    fn a_figure_may_be_worse_by_the_spread_of_its_reference() {
        let with = |bound, ours, old| {
            let goal =
                format!("reference = {{ peer = 'old' }}\nbound = '{bound}'\nwithin_spread = true");
            verdict(&goal, &outcomes(&[("millstream", &[ours]), ("old", old)]))
        };
        assert_eq!(with("<= 1", 11.9, &[9.0, 11.0]), Verdict::Reached);
        assert_eq!(with("<= 1", 12.1, &[9.0, 11.0, 90.0]), MISSED);
        assert_eq!(with(">= 1", 8.1, &[9.0, 11.0]), Verdict::Reached);
        assert_eq!(with(">= 1", 7.9, &[9.0, 11.0]), MISSED);
        assert!(matches!(with("<= 1", 10.1, &[10.0]), Verdict::NotMeasured(_)));
    }

    #[test]
    fn without_a_reference_the_figure_itself_is_judged() {
        assert_eq!(
            verdict("bound = '<= 1.15'", &outcomes(&[("millstream", &[1.1])])),
            Verdict::Reached
        );
        assert_eq!(verdict("bound = '<= 1.15'", &outcomes(&[("millstream", &[1.2])])), MISSED);
    }

    #[test]
    fn the_worst_round_has_the_worst_ratio() {
        let all = outcomes(&[("millstream", &[40.0, 6.0, 1.0]), ("kafka", &[100.0, 10.0, 20.0])]);
        assert_eq!(verdict(HALF_OF_KAFKA, &all), Verdict::Reached);
        assert_eq!(verdict(&format!("{HALF_OF_KAFKA}\nworst_round = true"), &all), MISSED);
        assert_eq!(verdict("bound = '>= 2'\nworst_round = true", &all), MISSED);
    }

    #[test]
    fn our_errors_in_any_round_are_a_miss() {
        let mut all = outcomes(&[("millstream", &[1.0, 1.0, 1.0]), ("kafka", &[10.0])]);
        add_error(&mut all, "kafka");
        assert_eq!(verdict(HALF_OF_KAFKA, &all), Verdict::Reached);
        add_error(&mut all, "millstream");
        assert!(matches!(verdict(HALF_OF_KAFKA, &all), Verdict::NotReached(Some(_))));
    }

    #[test]
    fn errors_of_the_reference_count_only_if_it_is_our_build() {
        for (peer, counts) in [("millstream-one-shard", true), ("millstream@released", false)] {
            let mut all = outcomes(&[("millstream", &[1.0]), (peer, &[1.0])]);
            add_error(&mut all, peer);
            let goal = format!("reference = {{ peer = '{peer}' }}\nbound = '<= 1'");
            assert_eq!(verdict(&goal, &all) != Verdict::Reached, counts, "{peer}");
        }
    }

    #[test]
    fn a_missing_side_is_not_measured_and_has_a_reason() {
        let unknown = |reason: &str| Verdict::NotMeasured(reason.to_owned());
        let mut all = outcomes(&[("millstream", &[1.0])]);
        assert_eq!(verdict(HALF_OF_KAFKA, &all), unknown("kafka had no turn"));
        for (kafka, reason) in [
            (Err("no Java".to_owned()), "no Java"),
            (Ok(vec![Figures::new()]), "a turn of kafka has no x"),
            (Ok(vec![[("x".to_owned(), 0.0)].into()]), "the reference is 0"),
        ] {
            all.insert(pairing("kafka"), kafka);
            assert_eq!(verdict(HALF_OF_KAFKA, &all), unknown(reason));
        }
    }

    #[test]
    fn either_condition_reaches_a_goal() {
        let goal =
            format!("{HALF_OF_KAFKA}\nor = {{ reference = {{ peer = 'disk' }}, bound = '<= 2' }}");
        let with = |ours, disk| {
            verdict(
                &goal,
                &outcomes(&[("millstream", &[ours]), ("kafka", &[10.0]), ("disk", disk)]),
            )
        };
        assert_eq!(with(4.0, &[1.0]), Verdict::Reached);
        assert_eq!(with(8.0, &[4.0]), Verdict::Reached);
        assert_eq!(with(9.0, &[4.0]), MISSED);
        assert_eq!(with(4.0, &[]), Verdict::Reached);
        assert!(matches!(with(9.0, &[]), Verdict::NotMeasured(_)));
    }

    #[test]
    fn the_disk_is_an_excuse_only_if_it_misses_the_goal_itself() {
        let goal = "reference = { peer = 'kafka' }\nbound = '< 1'\n\
                    or = { reference = { peer = 'disk' }, bound = '<= 2', if_reference_misses = true }";
        let with = |ours, disk| {
            verdict(
                goal,
                &outcomes(&[("millstream", &[ours]), ("kafka", &[10.0]), ("disk", &[disk])]),
            )
        };
        assert_eq!(with(15.0, 11.0), Verdict::Reached);
        assert_eq!(with(15.0, 9.0), MISSED);
        assert_eq!(with(23.0, 11.0), MISSED);
    }

    #[test]
    fn a_line_needs_all_of_its_goals() {
        let unknown = Verdict::NotMeasured("why".to_owned());
        assert_eq!(Verdict::of_all(&[Verdict::Reached, Verdict::Reached]), Verdict::Reached);
        assert_eq!(Verdict::of_all([&unknown, &Verdict::Reached]), unknown);
        assert_eq!(Verdict::of_all([&unknown, &MISSED, &Verdict::Reached]), MISSED);
    }
}

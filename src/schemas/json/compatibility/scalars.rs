//! Numbers, strings, `enum` and `const`.

use core::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::{Number, Value};

use super::{BrokenRules, InclusionCheck, InclusionResult, WrittenShape};
use crate::json::graph::{IN_PLACE, SchemaGraph, Subschema, SubschemaId, UNIONS, text_steps};
use crate::json::values::{
    BOOLEAN, FRACTION, JsonTypes, NULL, NUMBER, STRING, excerpt, float, is_multiple, order, type_of,
};

/// A keyword, the side of it on which valid numbers are, and whether it is exclusive.
const BOUNDS: [(&str, Ordering, bool); 4] = [
    ("minimum", Ordering::Greater, false),
    ("exclusiveMinimum", Ordering::Greater, true),
    ("maximum", Ordering::Less, false),
    ("exclusiveMaximum", Ordering::Less, true),
];

fn is_within(number: &Number, bound: &Number, side: Ordering, is_exclusive: bool) -> bool {
    let found = order(number, bound);
    found == side || (found.is_eq() && !is_exclusive)
}

/// The valid integer that is nearest to a bound.
fn nearest_integer(bound: &Number, side: Ordering, is_exclusive: bool) -> Option<Number> {
    Number::from_i128(match bound.as_i128() {
        Some(whole) if is_exclusive => whole + side as i128,
        Some(whole) => whole,
        None if side.is_gt() => float(bound).ceil() as i128,
        None => float(bound).floor() as i128,
    })
}

/// "And" for answers that may be unknown.
fn both(one: Option<bool>, other: Option<bool>) -> Option<bool> {
    if one == Some(false) || other == Some(false) { Some(false) } else { one.and(other) }
}

impl InclusionCheck<'_> {
    pub(super) fn compare_scalars(
        &self,
        types: JsonTypes,
        parts: &[&Subschema],
        read: &Subschema,
    ) -> BrokenRules {
        let mut found = BrokenRules::default();
        if let Some(values) = &read.rules.values {
            let lists = || parts.iter().filter_map(|it| it.rules.values.as_ref());
            if !lists().any(|list| list.keys().all(|it| values.contains_key(it))) {
                found.add(
                    self.stricter("an enum or const", lists().next().map(|_| "the one".to_owned())),
                );
            }
        }
        if types & NUMBER != 0 {
            found.add(self.compare_numbers(types & FRACTION == 0, parts, read));
        }
        if types & STRING == 0 {
            return found;
        }
        found.add(self.compare_counts(["minLength", "maxLength"], (0, None), parts, read));
        let patterns = || parts.iter().filter_map(|it| it.rules.pattern.as_ref());
        if let Some(pattern) =
            read.rules.pattern.as_ref().filter(|it| patterns().all(|old| old != *it))
        {
            let pattern = format!("the pattern '{}'", excerpt(pattern));
            found.add(if patterns().count() == 0 {
                self.stricter(&pattern, None)
            } else {
                Self::unjudged(&pattern)
            });
        }
        found
    }

    fn compare_numbers(
        &self,
        is_whole: bool,
        parts: &[&Subschema],
        read: &Subschema,
    ) -> BrokenRules {
        let mut found = BrokenRules::default();
        for (keyword, side, is_exclusive) in BOUNDS {
            let Some(bound) = read.number(keyword) else { continue };
            let (mut holds, mut written) = (false, None);
            for (name, _, is_open) in BOUNDS.into_iter().filter(|it| it.1 == side) {
                for limit in parts.iter().filter_map(|it| it.number(name)) {
                    let whole = nearest_integer(limit, side, is_open).filter(|_| is_whole);
                    holds |= is_within(limit, bound, side, is_exclusive && !is_open)
                        || whole.is_some_and(|it| is_within(&it, bound, side, is_exclusive));
                    written = Some(format!("{name} {limit}"));
                }
            }
            if !holds {
                found.add(self.stricter(&format!("{keyword} {bound}"), written));
            }
        }
        if let Some(factor) = read.number("multipleOf") {
            let implied = is_whole.then(|| Number::from(1));
            let factors = || parts.iter().filter_map(|it| it.number("multipleOf"));
            if !factors().chain(&implied).any(|it| is_multiple(it, factor)) {
                let written = factors().next().map(|it| format!("multipleOf {it}"));
                found.add(self.stricter(&format!("multipleOf {factor}"), written));
            }
        }
        found
    }

    /// `implied` is the least and the greatest count that the writer's other keywords allow.
    pub(super) fn compare_counts(
        &self,
        [min, max]: [&str; 2],
        implied: (usize, Option<usize>),
        parts: &[&Subschema],
        read: &Subschema,
    ) -> BrokenRules {
        let least = parts.iter().filter_map(|it| it.count(min)).max();
        let most = parts.iter().filter_map(|it| it.count(max)).min();
        let ceiling = most.unwrap_or(u64::MAX).min(implied.1.map_or(u64::MAX, |it| it as u64));
        let too_high = read.count(min).filter(|it| *it > least.unwrap_or(0).max(implied.0 as u64));
        let too_low = read.count(max).filter(|it| *it < ceiling);
        let mut found = BrokenRules::default();
        for (keyword, broken, written) in [(min, too_high, least), (max, too_low, most)] {
            if let Some(count) = broken {
                found.add(self.stricter(
                    &format!("{keyword} {count}"),
                    written.map(|it| format!("{keyword} {it}")),
                ));
            }
        }
        found
    }

    /// Tries each value of a writer that has a list of them. Returns `None` if that settles nothing.
    pub(super) fn compare_values(
        &mut self,
        shape: &WrittenShape,
        id: SubschemaId,
    ) -> InclusionResult<Option<BrokenRules>> {
        let read = &self.reader.nodes[id];
        let literals: BTreeMap<_, _>;
        let values = match self.parts(shape).into_iter().find_map(|it| it.rules.values.as_ref()) {
            Some(values) => values,
            None if shape.types & !((NULL | BOOLEAN) & read.types) == 0 => {
                literals =
                    [Value::Null, true.into(), false.into()].map(|it| (it.to_string(), it)).into();
                &literals
            }
            None => return Ok(None),
        };
        let (mut found, mut is_settled) = (BrokenRules::default(), true);
        for (text, value) in values.iter().filter(|it| type_of(it.1) & shape.types != 0) {
            let is_read = self.admits(self.reader, id, (text, value))?;
            let mut passes = is_read == Some(true);
            for part in &shape.parts {
                passes = passes || self.admits(self.writer, *part, (text, value))? == Some(false);
            }
            is_settled &= passes;
            if !passes && is_read.is_some() {
                let (writer, reader) = self.roles();
                let is_unlisted =
                    read.rules.values.as_ref().is_some_and(|it| !it.contains_key(text));
                let rule = if is_unlisted { "lacks it in its enum or const" } else { "refuses it" };
                found.add(BrokenRules::of(format!(
                    "{writer} allows the value {}, but {reader} {rule}",
                    excerpt(text)
                )));
            }
        }
        Ok((is_settled || !found.is_empty()).then_some(found))
    }

    /// Returns `None` for a pattern that cannot be run.
    pub(super) fn matches(&mut self, pattern: &str, text: &str) -> InclusionResult<Option<bool>> {
        self.work.spend(text_steps(pattern))?;
        let Some(compiled) = self.patterns.add(pattern) else { return Ok(None) };
        self.work.spend(compiled.steps(text))?;
        Ok(Some(compiled.matches(text)))
    }

    /// Whether a value, given with its canonical text, is valid. The answer is unknown if it depends
    /// on the members of an object or array.
    pub(super) fn admits(
        &mut self,
        graph: &SchemaGraph,
        id: SubschemaId,
        value: (&str, &Value),
    ) -> InclusionResult<Option<bool>> {
        let node = &graph.nodes[id];
        let mut answer = self.rules_admit(node, value)?;
        if answer == Some(false) {
            return Ok(answer);
        }
        let mut ask = |id| self.nested(|check| check.admits(graph, id, value));
        for part in node.list("allOf") {
            answer = both(answer, ask(*part)?);
        }
        for keyword in UNIONS.into_iter().filter(|it| node.one(it).is_some()) {
            let answers: Vec<_> =
                node.list(keyword).iter().map(|it| ask(*it)).collect::<Result<_, _>>()?;
            let matched = answers.iter().filter(|it| **it == Some(true)).count();
            if keyword == "oneOf" || matched == 0 {
                answer = both(answer, (!answers.contains(&None)).then_some(matched == 1));
            }
        }
        if let Some(excluded) = node.one("not") {
            answer = both(answer, ask(excluded)?.map(|it| !it));
        }
        if let Some(condition) = node.one("if") {
            let branch =
                ask(condition)?.map(|it| node.or_anything(if it { "then" } else { "else" }));
            answer = both(answer, branch.map(ask).transpose()?.flatten());
        }
        Ok(answer)
    }

    fn rules_admit(
        &mut self,
        node: &Subschema,
        (text, value): (&str, &Value),
    ) -> InclusionResult<Option<bool>> {
        self.work.spend(text_steps(text) + 4 * node.rules.numbers.len())?;
        let rules = &node.rules;
        if node.types & type_of(value) == 0
            || rules.values.as_ref().is_some_and(|it| !it.contains_key(text))
        {
            return Ok(Some(false));
        }
        let answer = match value {
            Value::Null | Value::Bool(_) => Some(true),
            Value::Number(number) => {
                let is_bounded = BOUNDS.into_iter().all(|(keyword, side, is_exclusive)| {
                    node.number(keyword).is_none_or(|it| is_within(number, it, side, is_exclusive))
                });
                Some(
                    is_bounded
                        && node.number("multipleOf").is_none_or(|it| is_multiple(number, it)),
                )
            }
            Value::String(text) => {
                let lengths = node.count("minLength").unwrap_or(0)
                    ..=node.count("maxLength").unwrap_or(u64::MAX);
                let matches =
                    rules.pattern.as_ref().map_or(Ok(Some(true)), |it| self.matches(it, text))?;
                both(Some(lengths.contains(&(text.chars().count() as u64))), matches)
            }
            Value::Array(_) | Value::Object(_) => {
                let ignores_members = rules.numbers.is_empty()
                    && rules.required.is_empty()
                    && rules.dependent_required.is_empty()
                    && !rules.has_unique_items
                    && node
                        .links
                        .iter()
                        .all(|it| IN_PLACE.contains(&it.keyword) && it.names.is_empty());
                ignores_members.then_some(true)
            }
        };
        Ok(both(answer, rules.unresolved.is_none().then_some(true)))
    }
}

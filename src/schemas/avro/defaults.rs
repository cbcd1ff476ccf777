//! Checks the defaults of fields. As in Java, any string passes for an enum or a fixed type, and
//! the default of a union may be of any branch.

use std::collections::BTreeMap;

use super::model::{AvroField, AvroGraph, AvroShape, JsonClass, TypeIndex};
use super::text::{describe_type, describe_value, non_finite};
use crate::DEPTH_MAX;
use crate::ordered::OrderedJson;

/// Four times the values that fit into the text of a schema.
const STEPS_MAX: usize = 2_000_000;

pub(super) fn check(graph: &AvroGraph) -> Result<(), String> {
    let mut check = DefaultCheck { graph, verdicts: BTreeMap::new(), steps: 0 };
    for owner in &graph.types[graph.first_own..] {
        let AvroShape::Record(record) = &owner.shape else { continue };
        for field in &record.fields {
            let Some(default) = &field.default else { continue };
            if check.has_valid_default(field, 0) {
                continue;
            }
            let (value, kind) = (describe_value(default), describe_type(graph, field.kind));
            let problem = match check.steps {
                ..=STEPS_MAX => format!("{value} does not match the type {kind}"),
                _ => "it is too complex to check".into(),
            };
            return Err(format!(
                "field '{}' of {owner} has an invalid default: {problem}",
                field.name
            ));
        }
    }
    Ok(())
}

struct DefaultCheck<'a> {
    graph: &'a AvroGraph,
    /// By record and address of the value. Defaults include other defaults, each of them any number of times.
    verdicts: BTreeMap<(TypeIndex, *const OrderedJson), bool>,
    steps: usize,
}

impl DefaultCheck<'_> {
    fn has_valid_default(&mut self, field: &AvroField, depth: usize) -> bool {
        match &field.default {
            Some(OrderedJson::String(text)) if self.graph[field.kind].shape.is_floating() => {
                non_finite(text).is_some()
            }
            Some(value) => self.fits(field.kind, value, depth),
            None => false,
        }
    }

    fn fits(&mut self, kind: TypeIndex, value: &OrderedJson, depth: usize) -> bool {
        self.steps += 1;
        if self.steps > STEPS_MAX || depth > DEPTH_MAX {
            return false;
        }
        match (&self.graph[kind].shape, value) {
            (AvroShape::Int, OrderedJson::Number(digits)) => digits.parse::<i32>().is_ok(),
            (AvroShape::Long, OrderedJson::Number(digits)) => digits.parse::<i64>().is_ok(),
            (AvroShape::Bytes | AvroShape::Fixed(_), _) => value.as_str().is_some(),
            (AvroShape::Union(union), _) => {
                union.branches.iter().any(|&it| self.fits(it, value, depth))
            }
            (AvroShape::Array(inner), OrderedJson::Array(items)) => {
                items.iter().all(|it| self.fits(*inner, it, depth + 1))
            }
            (AvroShape::Map(inner), OrderedJson::Object(members)) => {
                members.iter().all(|it| self.fits(*inner, &it.1, depth + 1))
            }
            (AvroShape::Record(record), OrderedJson::Object(members)) => {
                let key = (kind, core::ptr::from_ref(value));
                if let Some(&verdict) = self.verdicts.get(&key) {
                    return verdict;
                }
                // A default that includes itself is endless.
                self.verdicts.insert(key, false);
                self.steps += members.len() + record.fields.len();
                let given: BTreeMap<_, _> = members.iter().map(|it| (&it.0, &it.1)).collect();
                let verdict = record.fields.iter().all(|field| match given.get(&field.name) {
                    Some(value) => self.fits(field.kind, value, depth + 1),
                    None => self.has_valid_default(field, depth + 1),
                });
                self.verdicts.insert(key, verdict);
                verdict
            }
            _ => self.graph[kind].json_class() == JsonClass::of(value),
        }
    }
}

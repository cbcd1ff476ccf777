//! A schema as a graph in the keywords of draft 2020-12, without annotations. A `$ref` is a member
//! of `allOf`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Number, Value};

use super::values::{ALL_TYPES, JsonTypes, type_of};
use super::{AllowanceSpent, WorkAllowance};

pub(super) type SubschemaId = usize;

/// The schema `true`.
pub(super) const ANYTHING: SubschemaId = 0;
/// The schema `false`.
pub(super) const NOTHING: SubschemaId = 1;

pub(super) const UNIONS: [&str; 2] = ["anyOf", "oneOf"];
/// Keywords whose subschemas apply to the value itself, and not to its members.
pub(super) const IN_PLACE: [&str; 8] =
    ["allOf", "anyOf", "oneOf", "not", "if", "then", "else", "dependentSchemas"];

/// The keywords that have no subschemas.
#[derive(Default, PartialEq)]
pub(super) struct SubschemaRules {
    pub(super) excluded_types: JsonTypes,
    /// `enum` and `const`, by their canonical text.
    pub(super) values: Option<BTreeMap<String, Value>>,
    /// The bounds and `multipleOf`.
    pub(super) numbers: Vec<(&'static str, Number)>,
    pub(super) pattern: Option<String>,
    pub(super) has_unique_items: bool,
    pub(super) required: BTreeSet<String>,
    pub(super) dependent_required: BTreeMap<String, BTreeSet<String>>,
    /// A reference whose target is not known.
    pub(super) unresolved: Option<String>,
}

/// The subschemas of one keyword.
pub(super) struct SubschemaLinks {
    pub(super) keyword: &'static str,
    /// Sorted, one for each target. Empty unless the keyword's value maps names to schemas.
    pub(super) names: Vec<String>,
    pub(super) targets: Vec<SubschemaId>,
}

#[derive(Default)]
pub(super) struct Subschema {
    pub(super) rules: SubschemaRules,
    pub(super) links: Vec<SubschemaLinks>,
    pub(super) has_default: bool,
    /// The properties that have a default.
    pub(super) defaulted: BTreeSet<String>,
    /// The steps of one pass over the rules and links.
    pub(super) weight: usize,
    /// Includes the type of each valid value, by `type`, `enum`, `allOf` and the unions.
    pub(super) types: JsonTypes,
}

impl Subschema {
    pub(super) fn number(&self, keyword: &str) -> Option<&Number> {
        self.rules.numbers.iter().find(|it| it.0 == keyword).map(|it| &it.1)
    }

    pub(super) fn count(&self, keyword: &str) -> Option<u64> {
        self.number(keyword).map(|it| it.as_u64().unwrap_or(u64::MAX))
    }

    fn links_of(&self, keyword: &str) -> Option<&SubschemaLinks> {
        self.links.iter().find(|it| it.keyword == keyword)
    }

    pub(super) fn list(&self, keyword: &str) -> &[SubschemaId] {
        self.links_of(keyword).map_or(&[], |it| &it.targets)
    }

    pub(super) fn names(&self, keyword: &str) -> &[String] {
        self.links_of(keyword).map_or(&[], |it| &it.names)
    }

    pub(super) fn one(&self, keyword: &str) -> Option<SubschemaId> {
        self.list(keyword).first().copied()
    }

    pub(super) fn or_anything(&self, keyword: &str) -> SubschemaId {
        self.one(keyword).unwrap_or(ANYTHING)
    }

    pub(super) fn entries(
        &self,
        keyword: &'static str,
    ) -> impl Iterator<Item = (&str, SubschemaId)> {
        self.names(keyword).iter().map(String::as_str).zip(self.list(keyword).iter().copied())
    }

    pub(super) fn named(&self, keyword: &str, name: &str) -> Option<SubschemaId> {
        let at = self.names(keyword).binary_search_by(|it| it.as_str().cmp(name)).ok()?;
        self.list(keyword).get(at).copied()
    }

    pub(super) fn item(&self, at: usize) -> SubschemaId {
        self.list("prefixItems").get(at).copied().unwrap_or(self.or_anything("items"))
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = SubschemaId> {
        self.links.iter().flat_map(|it| &it.targets).copied()
    }

    pub(super) fn in_place(&self) -> impl Iterator<Item = SubschemaId> {
        let links = self.links.iter().filter(|it| IN_PLACE.contains(&it.keyword));
        links.flat_map(|it| &it.targets).copied()
    }

    /// Replaces the keyword. No targets remove it.
    pub(super) fn link(
        &mut self,
        keyword: &'static str,
        names: Vec<String>,
        targets: Vec<SubschemaId>,
    ) {
        self.links.retain(|it| it.keyword != keyword);
        if !targets.is_empty() {
            let at = self.links.partition_point(|it| it.keyword < keyword);
            self.links.insert(at, SubschemaLinks { keyword, names, targets });
        }
    }

    pub(super) fn weigh(&mut self) {
        let rules = &self.rules;
        let texts = (self.links.iter().flat_map(|it| &it.names))
            .chain(rules.values.iter().flat_map(BTreeMap::keys))
            .chain(rules.dependent_required.iter().flat_map(|it| it.1.iter().chain([it.0])))
            .chain(rules.required.iter().chain(&rules.pattern).chain(&rules.unresolved));
        self.weight = 1 + self.targets().count() + texts.map(|it| text_steps(it)).sum::<usize>();
    }
}

/// The steps of copying or comparing a text.
pub(super) fn text_steps(text: &str) -> usize {
    1 + text.len() / 8
}

pub(super) struct SchemaGraph {
    pub(super) nodes: Vec<Subschema>,
    pub(super) root: SubschemaId,
}

impl SchemaGraph {
    /// Each subschema after those that it applies in place. Those that lead to a cycle are missing.
    pub(super) fn in_place_order(&self) -> Vec<SubschemaId> {
        let mut users = vec![Vec::new(); self.nodes.len()];
        let mut pending: Vec<_> = self.nodes.iter().map(|it| it.in_place().count()).collect();
        for (id, node) in self.nodes.iter().enumerate() {
            node.in_place().for_each(|it| users[it].push(id));
        }
        let mut ready: Vec<_> = (0..pending.len()).filter(|it| pending[*it] == 0).collect();
        let mut order = Vec::new();
        while let Some(id) = ready.pop() {
            order.push(id);
            for &user in &users[id] {
                pending[user] -= 1;
                ready.extend((pending[user] == 0).then_some(user));
            }
        }
        order
    }

    /// Derives types and defaults, and links past subschemas that only stand for another one.
    pub(super) fn simplify(&mut self, order: &[SubschemaId], work: &mut WorkAllowance) {
        let mut meant: Vec<_> = (0..self.nodes.len()).collect();
        self.nodes.iter_mut().for_each(|it| it.types = ALL_TYPES & !it.rules.excluded_types);
        for &id in order {
            // Without allowance the keywords stay as they are, which means the same.
            _ = self.replace_unevaluated(id, work);
            let (node, types) = (&self.nodes[id], self.possible_types(&self.nodes[id]));
            let inherits_default = node.list("allOf").iter().any(|it| self.nodes[*it].has_default);
            meant[id] = match (node.links.len(), node.list("allOf")) {
                _ if types == 0 || node.one("not").is_some_and(|it| meant[it] == ANYTHING) => {
                    NOTHING
                }
                _ if node.rules != SubschemaRules::default() => id,
                (0, _) => ANYTHING,
                (1, [only]) => meant[*only],
                _ => id,
            };
            self.nodes[id].types = types;
            self.nodes[id].has_default |= inherits_default;
        }
        let defaults: Vec<_> = self.nodes.iter().map(|it| it.has_default).collect();
        for node in &mut self.nodes {
            let defaulted = node.entries("properties").filter(|it| defaults[it.1]);
            node.defaulted = defaulted.map(|it| it.0.to_owned()).collect();
            node.links.iter_mut().flat_map(|it| &mut it.targets).for_each(|it| *it = meant[*it]);
            node.weigh();
        }
        self.root = meant[self.root];
    }

    fn possible_types(&self, node: &Subschema) -> JsonTypes {
        let mut types =
            node.list("allOf").iter().fold(node.types, |all, it| all & self.nodes[*it].types);
        for branches in UNIONS.map(|it| node.list(it)).into_iter().filter(|it| !it.is_empty()) {
            types &= branches.iter().fold(0, |any, it| any | self.nodes[*it].types);
        }
        if let Some(values) = &node.rules.values {
            types &= values.values().fold(0, |any, it| any | type_of(it));
        }
        types
    }

    /// Turns `unevaluatedProperties` into `additionalProperties`, and `unevaluatedItems` into
    /// `items`, if the evaluated members do not depend on the document.
    fn replace_unevaluated(
        &mut self,
        id: SubschemaId,
        work: &mut WorkAllowance,
    ) -> Result<(), AllowanceSpent> {
        let node = &mut self.nodes[id];
        let is_plain = node.in_place().next().is_none() && node.rules.unresolved.is_none();
        if let Some(rest) = node.one("unevaluatedItems")
            && is_plain
            && node.one("contains").is_none()
        {
            node.link("items", Vec::new(), vec![node.one("items").unwrap_or(rest)]);
            node.link("unevaluatedItems", Vec::new(), Vec::new());
        }
        let Some(rest) = node.one("unevaluatedProperties") else { return Ok(()) };
        let mut declared = ["properties", "patternProperties"].map(|it| (it, BTreeMap::new()));
        let mut pending = vec![id];
        while let Some(at) = pending.pop() {
            let part = &self.nodes[at];
            work.spend(4 * part.weight)?;
            if part.in_place().count() > part.list("allOf").len()
                || part.rules.unresolved.is_some()
                || part.one("additionalProperties").is_some()
                || (at != id && part.one("unevaluatedProperties").is_some())
            {
                return Ok(());
            }
            for (keyword, members) in &mut declared {
                for (name, target) in part.entries(keyword) {
                    members.entry(name.to_owned()).or_insert(if at == id {
                        target
                    } else {
                        ANYTHING
                    });
                }
            }
            pending.extend(part.list("allOf"));
        }
        let node = &mut self.nodes[id];
        for (keyword, members) in declared {
            let (names, targets) = members.into_iter().unzip();
            node.link(keyword, names, targets);
        }
        node.link("additionalProperties", Vec::new(), vec![rest]);
        node.link("unevaluatedProperties", Vec::new(), Vec::new());
        Ok(())
    }
}

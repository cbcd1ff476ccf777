//! Whether a subschema is unchanged, with everything that it refers to.

use std::collections::{BTreeMap, BTreeSet};

use crate::json::graph::{SchemaGraph, Subschema, SubschemaId};
use crate::json::{AllowanceSpent, WorkAllowance};

/// An old and a new subschema.
type SubschemaPair = (SubschemaId, SubschemaId);

pub(super) struct SubschemaEquality<'a> {
    old: &'a SchemaGraph,
    new: &'a SchemaGraph,
    known: BTreeMap<SubschemaPair, bool>,
}

impl<'a> SubschemaEquality<'a> {
    pub(super) fn new(old: &'a SchemaGraph, new: &'a SchemaGraph) -> Self {
        Self { old, new, known: BTreeMap::new() }
    }

    /// Visits each pair once, without recursion, and then spreads differences back to the pairs
    /// that reach them.
    pub(super) fn holds(
        &mut self,
        start: SubschemaPair,
        work: &mut WorkAllowance,
    ) -> Result<bool, AllowanceSpent> {
        let (mut pending, mut different) = (vec![start], BTreeSet::new());
        let mut users = BTreeMap::<_, Vec<_>>::new();
        while let Some(pair) = pending.pop() {
            work.spend(1)?;
            if let Some(is_equal) = self.known.get(&pair) {
                different.extend((!is_equal).then_some(pair));
                continue;
            }
            let (old, new) = (&self.old.nodes[pair.0], &self.new.nodes[pair.1]);
            work.spend(4 + old.weight.min(new.weight))?;
            self.known.insert(pair, true);
            if !are_alike(old, new) {
                different.insert(pair);
                continue;
            }
            for inner in old.targets().zip(new.targets()).collect::<BTreeSet<_>>() {
                work.spend(12)?;
                users.entry(inner).or_default().push(pair);
                pending.push(inner);
            }
        }
        while let Some(pair) = different.pop_last() {
            self.known.insert(pair, false);
            different.extend(users.remove(&pair).unwrap_or_default());
        }
        Ok(self.known.get(&start) == Some(&true))
    }
}

fn are_alike(old: &Subschema, new: &Subschema) -> bool {
    let [old_links, new_links] = [old, new]
        .map(|node| node.links.iter().map(|it| (it.keyword, it.targets.len(), &it.names)));
    old.rules == new.rules && old_links.eq(new_links)
}

//! Lists and tuples.

use super::{InclusionCheck, InclusionResult};
use crate::json::graph::{ANYTHING, NOTHING, Subschema, SubschemaId};

impl InclusionCheck<'_> {
    pub(super) fn compare_arrays(
        &mut self,
        parts: &[&Subschema],
        read: &Subschema,
    ) -> InclusionResult {
        let tuple = |node: &Subschema| node.list("prefixItems").len();
        let closed = parts.iter().filter(|it| it.one("items") == Some(NOTHING)).map(|it| tuple(it));
        let most =
            closed.chain(parts.iter().filter_map(|it| it.count("maxItems")?.try_into().ok())).min();
        let mut found = self.compare_counts(["minItems", "maxItems"], (0, most), parts, read);
        let is_unique =
            most.is_some_and(|it| it < 2) || parts.iter().any(|it| it.rules.has_unique_items);
        if read.rules.has_unique_items && !is_unique {
            found.add(self.stricter("uniqueItems", None));
        }
        // The position after the longest tuple stands for all further items.
        let further = parts.iter().map(|it| tuple(it)).fold(tuple(read), usize::max);
        for at in (0..=further).take(most.unwrap_or(usize::MAX)) {
            let mut broken = self.compare_all(parts.iter().map(|it| it.item(at)), read.item(at))?;
            if read.item(at) == NOTHING {
                broken = broken.explained("a closed tuple allows no additional items");
            } else if at < further && parts.iter().all(|it| it.item(at) == ANYTHING) {
                broken = broken.explained("an open tuple allows any additional items");
            }
            found.add_at(&if at == further { "[]".to_owned() } else { format!("[{at}]") }, broken);
        }
        if let Some(wanted) = read.one("contains")
            && !self.is_contained(parts, read, wanted)?
        {
            found.add(Self::unjudged("contains, minContains or maxContains"));
        }
        Ok(found)
    }

    fn is_contained(
        &mut self,
        parts: &[&Subschema],
        read: &Subschema,
        wanted: SubschemaId,
    ) -> InclusionResult<bool> {
        let least = |node: &Subschema| node.count("minContains").unwrap_or(1);
        let most = read.count("maxContains");
        let (mut has_enough, mut has_few) = (least(read) == 0, most.is_none());
        for part in parts {
            let Some(written) = part.one("contains") else { continue };
            has_enough |=
                least(part) >= least(read) && self.compare_all([written], wanted)?.is_empty();
            has_few |= part.count("maxContains").is_some_and(|it| Some(it) <= most)
                && self.is_unchanged(written, wanted)?;
        }
        Ok(has_enough && has_few)
    }
}

//! Lets questions wait for the segments that are in the pages of a manifest.

use super::{Recipient, TieringHost};
use crate::tier::{BucketDone, BucketResult, ManifestDone, PageLookup};

impl TieringHost<'_> {
    pub(super) fn await_pages(&mut self, key: u64, lookup: PageLookup) {
        let Some(is_new) = self.tiering.pages.wait(lookup, key) else { return self.fail(key) };
        if is_new {
            let machine = &self.tiering.leaders[&lookup.id].machine;
            let op = lookup.request(machine.keys(), machine.manifest().expect("it is known"));
            self.ask_bucket(Recipient::Pages(lookup), op);
        }
    }

    pub(super) fn pages_answered(&mut self, lookup: PageLookup, result: BucketResult) {
        let machine = self.tiering.leaders.get_mut(&lookup.id).map(|it| &mut it.machine);
        // Retention may have deleted the page meanwhile. The questions then try again.
        let machine = machine.filter(|it| it.manifest().is_some_and(|it| lookup.is_current(it)));
        let (is_current, mut is_broken) = (machine.is_some(), false);
        let found = result.map_err(|error| error.to_string()).and_then(|done| {
            let BucketDone::Manifest(done) = done else { unreachable!("{done:?} is not a lookup") };
            match *done {
                ManifestDone::Found(found) => Ok(found),
                ManifestDone::Broken(problem) => {
                    is_broken = true;
                    Err(problem)
                }
                other => unreachable!("{other:?} is not a lookup"),
            }
        });
        let problem = found.as_ref().err().filter(|_| is_current).cloned();
        if let Some(problem) = &problem {
            machine.into_iter().for_each(|it| it.lookup_failed(is_broken));
            self.report(lookup.id, &format!("cannot read records: {problem}"));
            self.hurry_leader(lookup.id);
        }
        for key in self.tiering.pages.completed(lookup, found.ok()) {
            match problem.is_some() && self.tiering.questions.contains_key(&key) {
                true => self.fail(key),
                false => self.evaluate(key),
            }
        }
    }
}

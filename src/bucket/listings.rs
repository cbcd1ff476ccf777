//! Lets the shards share listings of a folder. All of them list the history at about the same time,
//! and that folder grows with the shards of the cluster.
//!
//! A request gets only a listing that begins after it, so the result has all earlier writes.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use crate::service::Completion;
use crate::tier::{BucketDone, BucketResult};

/// The waiting requests of each folder for which a thread is responsible.
#[derive(Default)]
pub(crate) struct SharedListings(Mutex<BTreeMap<String, Vec<Completion>>>);

impl SharedListings {
    fn waiting(&self) -> MutexGuard<'_, BTreeMap<String, Vec<Completion>>> {
        self.0.lock().expect("no thread panics with it")
    }

    /// Returns whether the caller must have a thread call [`SharedListings::serve`].
    pub(crate) fn join(&self, folder: &str, done: Completion) -> bool {
        let mut waiting = self.waiting();
        let is_first = !waiting.contains_key(folder);
        waiting.entry(folder.to_owned()).or_default().push(done);
        is_first
    }

    /// Lists the folder until no request waits.
    pub(crate) fn serve(&self, folder: &str, mut list: impl FnMut() -> BucketResult) {
        while let Some(requests) = self.take(folder) {
            let names = list().map(|done| match done {
                BucketDone::Names(names) => names,
                other => unreachable!("a listing was answered by {other:?}"),
            });
            requests.into_iter().for_each(|done| done(names.clone().map(BucketDone::Names)));
        }
    }

    fn take(&self, folder: &str) -> Option<Vec<Completion>> {
        let mut waiting = self.waiting();
        let requests = waiting.remove(folder).filter(|it| !it.is_empty())?;
        waiting.insert(folder.to_owned(), Vec::new());
        Some(requests)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn requests_during_a_listing_share_the_next_one() {
        let (listings, (sender, results)) = (SharedListings::default(), mpsc::channel());
        let join = |folder| {
            let sender = sender.clone();
            listings.join(folder, Box::new(move |it| sender.send(it).unwrap()))
        };
        assert_eq!(["a", "b", "a"].map(join), [true, true, false]);
        let mut count = 0;
        listings.serve("a", || {
            count += 1;
            if count == 1 {
                assert_eq!(["a"; 3].map(join), [false; 3]);
            }
            Ok(BucketDone::Names(vec![count.to_string()]))
        });
        let names = results.try_iter().flat_map(|it| match it {
            Ok(BucketDone::Names(names)) => names,
            other => panic!("{other:?}"),
        });
        assert_eq!(String::from_iter(names), "11222");
        assert!(join("a"));
    }
}

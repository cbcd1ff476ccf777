//! A copier (a consume-transform-produce client) copies each committed input record exactly once
//! and in order, counting only its committed transactions. The properties `atomic` and
//! `acknowledged` ensure that the copies are in the output.

use super::Contents;
use super::kept::may_be_gone_elsewhere;
use crate::client::INPUT;
use crate::model::{Cleanup, Model};

pub(crate) fn check(model: &Model, contents: &Contents) -> Result<(), String> {
    let known = &model.transactions;
    for (id, end) in known.ids.iter().filter_map(|(id, it)| Some((id, it.copied_to?))) {
        let committed = known.all.iter().filter(|it| it.id == *id && it.is_committed());
        let copies: Vec<i64> = committed.flat_map(|it| &it.copies).copied().collect();
        if let Some(pair) = copies.windows(2).find(|pair| pair[0] >= pair[1]) {
            return Err(format!("{id} has copied offset {} after {}", pair[1], pair[0]));
        }
        // With retention, do not check for missing copies. A copier skips removed records, but a
        // power cut may restore them, and the check would then wrongly report them as missed.
        if model.cleanup == Cleanup::Retention {
            continue;
        }
        let key = (known.topics[INPUT].0, 0);
        let input = contents.get(&key);
        for (offset, record) in input.into_iter().flat_map(|log| log.range(..end)) {
            let was_gone = || may_be_gone_elsewhere(model, contents, &key, *offset);
            if known.is_visible(*record) && copies.binary_search(offset).is_err() && !was_gone() {
                return Err(format!("{id} has not copied offset {offset}"));
            }
        }
    }
    Ok(())
}

//! A copied group offset exceeds neither the source's offset nor the copy's high watermark. In the
//! end it is the lower of the two.

use crate::mirrors::LogHistory;

/// `sent` is the highest offset that the group has sent to the origin, or -1.
pub(crate) fn check(offset: i64, sent: i64, copy: &LogHistory) -> Result<(), String> {
    let end = copy.high_watermark.get();
    match offset > sent.min(end) {
        true => {
            Err(format!("has the group offset {offset}, ends at {end}, and the source's is {sent}"))
        }
        false => Ok(()),
    }
}

pub(crate) fn check_end(
    offset: Option<i64>,
    at_source: Option<i64>,
    copy: &LogHistory,
) -> Result<(), String> {
    let wanted = at_source.map(|it| it.min(copy.high_watermark.get()));
    if offset == wanted {
        Ok(())
    } else {
        Err(format!("has the group offset {offset:?}, not {wanted:?}"))
    }
}

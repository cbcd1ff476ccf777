//! A batch that follows a retriably rejected one gets a retriable error, never
//! OUT_OF_ORDER_SEQUENCE_NUMBER.
//!
//! The producer reacts to that error as librdkafka does, and the run continues. Duplicate records
//! are the more serious finding, so this property is checked last.

use crate::sim::model::Model;

pub(in crate::sim) fn check(model: &Model) -> Result<(), String> {
    model.out_of_order.map_or(Ok(()), |(key, record)| {
        Err(format!(
            "{record:?} for {key:?} was out of order behind a batch that had to be retried"
        ))
    })
}

//! After a batch is rejected with a retriable error, the producer's next batch must also get a
//! retriable error, never OUT_OF_ORDER_SEQUENCE_NUMBER.
//!
//! If the simulated producer does get OUT_OF_ORDER_SEQUENCE_NUMBER, it bumps its epoch as
//! librdkafka does, and the run continues. That may cause duplicate records, which are the more
//! serious finding, so this property is checked last.

use crate::model::Model;

pub(crate) fn check(model: &Model) -> Result<(), String> {
    model.out_of_order.map_or(Ok(()), |(key, record)| {
        Err(format!(
            "{record:?} for {key:?} was out of order behind a batch that had to be retried"
        ))
    })
}

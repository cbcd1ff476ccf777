//! No producer id is handed out twice, even by different brokers.

use crate::model::Model;

pub(crate) fn observe(model: &mut Model, id: i64) {
    if model.cluster.as_mut().is_some_and(|cluster| !cluster.producer_ids.insert(id)) {
        model.broken("producer_ids", format!("two producers have got the id {id}"));
    }
}

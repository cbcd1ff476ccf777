//! A leader on a slow disk hands over only to a successor that has all acknowledged records, those
//! of `acks=1` too.

use std::collections::BTreeMap;

use crate::protocol::messages::produce::ProduceResponse;
use crate::protocol::{ApiKey, Message as _, ResponseHeader};
use crate::types::{Offset, TopicPartition};

/// A replica's latest time as the leader.
#[derive(Clone, Copy, Debug, Default)]
struct LeaderTenure {
    elected_at: u64,
    /// The highest base offset that it has acknowledged with `acks=1`.
    acknowledged: Option<Offset>,
    /// The successor's log end offset at a handover.
    inherited: Option<Offset>,
}

impl LeaderTenure {
    fn check(&self) -> Result<(), String> {
        match self.acknowledged.zip(self.inherited) {
            Some((offset, end)) if offset >= end => Err(format!(
                "a slow leader acknowledged offset {offset}, and its successor's log ended at {end}"
            )),
            _ => Ok(()),
        }
    }
}

/// By node and partition. A response may reach its client before or after the handover.
#[derive(Debug, Default)]
pub(crate) struct LeaderTenures(BTreeMap<(usize, TopicPartition), LeaderTenure>);

impl LeaderTenures {
    pub(crate) fn elected(&mut self, replica: (usize, TopicPartition), now: u64) {
        self.0.insert(replica, LeaderTenure { elected_at: now, ..LeaderTenure::default() });
    }

    pub(crate) fn handed_over(
        &mut self,
        replica: (usize, TopicPartition),
        inherited: Offset,
    ) -> Result<(), String> {
        let tenure = self.0.entry(replica).or_default();
        tenure.inherited = Some(inherited);
        tenure.check()
    }

    /// Takes the response to a request with `acks=1` of `version` that was sent at `sent`.
    pub(crate) fn responded(
        &mut self,
        replica: (usize, TopicPartition),
        frame: &[u8],
        (version, sent): (i16, u64),
    ) -> Result<(), String> {
        let response = ResponseHeader::split_frame(frame, ApiKey::Produce, version)
            .and_then(|(_, body)| ProduceResponse::decode(body, version))
            .map_err(|error| error.to_string())?;
        let mut results = response.responses.iter().flat_map(|topic| topic.partition_responses);
        let tenure = self.0.entry(replica).or_default();
        let result = results.next().filter(|it| it.error_code == 0 && sent > tenure.elected_at);
        tenure.acknowledged = tenure.acknowledged.max(result.map(|it| Offset::new(it.base_offset)));
        tenure.check()
    }
}

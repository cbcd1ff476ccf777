//! Checks when a leader accepts `acks=1` after losing its session with the controller. It must
//! still accept while its in-sync followers fetch. It must refuse if it cannot commit records (it
//! is then "stranded"), or if an unclean election could replace it without its knowledge.

use std::collections::BTreeMap;

use crate::partition::{Partition, ReplicaRole};
use crate::protocol::messages::produce::ProduceResponse;
use crate::protocol::{ApiKey, ErrorCode, Message, ResponseHeader};
use crate::types::{LeaderEpoch, TopicPartition};

/// How a replica must respond to a batch with `acks=1`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Duty {
    Accept(LeaderEpoch),
    Refuse,
    /// Both responses are allowed, for example because the broker's session with the controller may
    /// expire at any moment.
    Either,
}

/// The required response (`Duty`) of each replica, by node and partition, and the time at which
/// that requirement last changed.
#[derive(Debug, Default)]
pub(crate) struct LeaderDuties(BTreeMap<(usize, TopicPartition), (Duty, u64)>);

impl LeaderDuties {
    /// Records how a replica must currently respond. Call after each event loop turn of the
    /// partition's shard.
    pub(crate) fn note(&mut self, node: usize, partition: &Partition, has_session: bool, now: u64) {
        let duty = match partition.replica.role {
            ReplicaRole::Leader(it) if it.is_stranded => Duty::Refuse,
            ReplicaRole::Leader(it) if it.handover.is_some() => Duty::Refuse,
            ReplicaRole::Leader(it) if !it.needs_session && !it.lacks_in_sync => {
                Duty::Accept(partition.leader_epoch)
            }
            ReplicaRole::Leader(_) if !has_session => Duty::Refuse,
            _ => Duty::Either,
        };
        let known = self.0.entry((node, partition.id)).or_insert((duty, now));
        if known.0 != duty {
            *known = (duty, now);
        }
    }

    /// Checks the response of a serving replica to a request of `version` that was sent at `sent`.
    pub(crate) fn check(
        &self,
        replica: (usize, TopicPartition),
        frame: &[u8],
        (version, sent): (i16, u64),
    ) -> Result<(), String> {
        let response = ResponseHeader::split_frame(frame, ApiKey::Produce, version)
            .and_then(|(_, body)| ProduceResponse::decode(body, version))
            .map_err(|error| error.to_string())?;
        let mut results = response.responses.iter().flat_map(|topic| topic.partition_responses);
        let code = results.next().and_then(|result| ErrorCode::from_code(result.error_code));
        match (self.0.get(&replica).filter(|(_, since)| *since < sent), code) {
            (Some((Duty::Refuse, _)), Some(ErrorCode::None)) => {
                Err("a leader accepts acks=1 although another one may have been elected".to_owned())
            }
            (Some((Duty::Accept(_), _)), Some(ErrorCode::NotLeaderOrFollower)) => {
                Err("a leader refuses acks=1 although it accepts acks=all".to_owned())
            }
            _ => Ok(()),
        }
    }
}

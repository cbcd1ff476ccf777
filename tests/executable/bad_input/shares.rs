//! Valid requests of the APIs for share delivery and share state.

use millstream::protocol::messages::{
    delete_share_group_state, initialize_share_group_state, read_share_group_state,
    read_share_group_state_summary, share_acknowledge, share_fetch, write_share_group_state,
};
use millstream::protocol::{ApiKey, Array};
use millstream_testing::client::request;

/// A valid request of a member of the group `name`, or of a broker; `None` for other APIs.
pub fn good(api: ApiKey, version: i16, name: &str) -> Option<Vec<u8>> {
    let (group_id, member_id, acknowledge_types) = (Some(name), Some("member"), Array::new(&[1]));
    macro_rules! by_default {
        ($message:ty) => {
            request(1, version, &<$message>::default())
        };
    }
    Some(match api {
        ApiKey::ShareFetch => {
            use share_fetch::*;
            let batches = [AcknowledgementBatch { acknowledge_types, ..Default::default() }];
            let acknowledgement_batches = Array::new(&batches);
            let partitions = [FetchPartition { acknowledgement_batches, ..Default::default() }];
            let topics = [FetchTopic { partitions: Array::new(&partitions), ..Default::default() }];
            let topics = Array::new(&topics);
            request(
                1,
                version,
                &ShareFetchRequest { group_id, member_id, topics, ..Default::default() },
            )
        }
        ApiKey::ShareAcknowledge => {
            use share_acknowledge::*;
            let batches = [AcknowledgementBatch { acknowledge_types, ..Default::default() }];
            let acknowledgement_batches = Array::new(&batches);
            let partitions =
                [AcknowledgePartition { acknowledgement_batches, ..Default::default() }];
            let topics =
                [AcknowledgeTopic { partitions: Array::new(&partitions), ..Default::default() }];
            let topics = Array::new(&topics);
            request(
                1,
                version,
                &ShareAcknowledgeRequest { group_id, member_id, topics, ..Default::default() },
            )
        }
        ApiKey::InitializeShareGroupState => {
            by_default!(initialize_share_group_state::InitializeShareGroupStateRequest<'_>)
        }
        ApiKey::ReadShareGroupState => {
            by_default!(read_share_group_state::ReadShareGroupStateRequest<'_>)
        }
        ApiKey::WriteShareGroupState => {
            by_default!(write_share_group_state::WriteShareGroupStateRequest<'_>)
        }
        ApiKey::DeleteShareGroupState => {
            by_default!(delete_share_group_state::DeleteShareGroupStateRequest<'_>)
        }
        ApiKey::ReadShareGroupStateSummary => {
            by_default!(read_share_group_state_summary::ReadShareGroupStateSummaryRequest<'_>)
        }
        _ => return None,
    })
}

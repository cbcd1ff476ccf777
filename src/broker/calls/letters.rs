//! The Produce request that takes dead letters to a leader on another broker.

use core::time::Duration;

use crate::partitions::dead_letters::LetterFault;
use crate::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use crate::protocol::{Array, Call, CallResult, ErrorCode, Records};
use crate::types::TopicPartition;

/// How long the leader waits for its followers.
const REPLICATION_TIMEOUT_MS: i32 = 15_000;
/// Timeout of the call, which leaves the leader time to report its own timeout.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The version that names topics by id. Every broker with `share.version` 2 serves it.
const VERSION: i16 = 13;

pub(crate) fn produce(to: TopicPartition, batch: &[u8]) -> Call {
    let partitions =
        [PartitionProduceData { index: to.partition.get(), records: Some(Records::Bytes(batch)) }];
    let topics = [TopicProduceData {
        topic_id: to.topic,
        partition_data: Array::new(&partitions),
        ..Default::default()
    }];
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: REPLICATION_TIMEOUT_MS,
        topic_data: Array::new(&topics),
        ..Default::default()
    };
    Call::new(VERSION..=VERSION, &request)
}

/// Reads the result of [`produce`].
pub(crate) fn produced(result: CallResult<'_>) -> Result<(), LetterFault> {
    let response = result.map_err(|failure| {
        LetterFault::Passing(format!("the topic's leader cannot be reached: {failure}"))
    })?;
    let response: ProduceResponse<'_> = response.decode().unwrap_or_default();
    let mut results = response.responses.iter().flat_map(|topic| topic.partition_responses);
    let Some(result) = results.next() else {
        return Err(LetterFault::Passing("the topic's leader has sent no result".to_owned()));
    };
    match ErrorCode::from_code(result.error_code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        code => Err(append_fault(code, result.error_message.unwrap_or_default())),
    }
}

/// Classifies the error of an append. An operator can mend any error but the size, so the letters
/// wait for that.
pub(crate) fn append_fault(code: ErrorCode, message: &str) -> LetterFault {
    let message = match code {
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => return LetterFault::TooLarge,
        ErrorCode::TopicAuthorizationFailed => {
            "allow the brokers' principal WRITE on the topic, or add it to super.users"
        }
        _ => message,
    };
    LetterFault::Passing(format!("{} {message:.200}", code.name()).trim_end().to_owned())
}

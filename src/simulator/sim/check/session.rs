//! A broker that has lost its session with the controller refuses `acks=1`: its successor lacks such records.

use crate::protocol::messages::produce::ProduceResponse;
use crate::protocol::{ApiKey, Message, ResponseHeader};

/// Checks the response to a request that was sent when the broker had been fenced for `fenced_millis`.
pub(in crate::sim) fn check(
    frame: &[u8],
    version: i16,
    (fenced_millis, session_millis): (u64, u64),
) -> Result<(), String> {
    let response = ResponseHeader::split_frame(frame, ApiKey::Produce, version)
        .and_then(|(_, body)| ProduceResponse::decode(body, version))
        .map_err(|error| error.to_string())?;
    let mut results = response.responses.iter().flat_map(|topic| topic.partition_responses);
    if fenced_millis > session_millis && results.any(|result| result.error_code == 0) {
        return Err(format!("a broker accepts acks=1 {fenced_millis} ms after it was fenced"));
    }
    Ok(())
}

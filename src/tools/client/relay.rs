//! Reaches the source of a mirror through a broker of its target, which has the credentials.

use std::io;

use super::connection::ConnectionSetup;
use super::{Answer, ClientError, Connection};
use crate::protocol::messages::describe_node::{DescribeNodeRequest, DescribeNodeResponse};
use crate::protocol::messages::metadata::MetadataRequest;
use crate::protocol::{Array, EncodeError, ErrorCode, RELAY_KIND, Request, Writer};

/// A broker relays only fetches that name their topics, and only of a limited size.
pub(super) const FETCH_VERSION_MAX: i16 = 12;
pub(super) const FETCH_BYTES_MAX: i32 = 16 << 20;
/// Every broker since Kafka 0.11 serves it.
const METADATA_VERSION: i16 = 4;

#[derive(Debug)]
pub(super) struct SourceRoute {
    pub(super) mirror: String,
    /// The target's brokers; at least one.
    pub(super) brokers: Vec<String>,
}

impl SourceRoute {
    /// `setup` has the target's credentials, and `address` is one of the source.
    pub(super) fn open(
        &self,
        address: &str,
        setup: &ConnectionSetup,
    ) -> Result<Connection, ClientError> {
        let open = |broker: &String| {
            Connection::establish(
                broker,
                ConnectionSetup::new(setup.connector.clone(), setup.response_timeout),
            )
        };
        let first = open(&self.brokers[0]);
        let mut connection =
            self.brokers[1..].iter().fold(first, |done, it| done.or_else(|_| open(it)))?;
        connection.relay_to(&self.mirror, address);
        match connection.learn_versions() {
            // The connection's shard learns the source's brokers from a Metadata response.
            Err(error) if error.code() == Some(ErrorCode::BrokerNotAvailable) => {
                connection.relay_to(&self.mirror, "");
                let request =
                    MetadataRequest { topics: Some(Array::new(&[])), ..Default::default() };
                let pending = connection.send(METADATA_VERSION, &request)?;
                connection.receive(pending)?;
                connection.relay_to(&self.mirror, address);
                connection.learn_versions()?;
            }
            result => result?,
        }
        Ok(connection)
    }
}

pub(super) fn relayed_bytes<'a, R: Request<'a>>(
    version: i16,
    request: &R,
) -> Result<Vec<u8>, EncodeError> {
    let mut body = Writer::new();
    request.encode(version, &mut body)?;
    Ok([&R::API.key().to_be_bytes(), &version.to_be_bytes(), body.bytes()].concat())
}

pub(super) fn envelope<'a>(name: &'a str, relayed: &'a [u8]) -> DescribeNodeRequest<'a> {
    DescribeNodeRequest { kind: RELAY_KIND, name, relayed, ..Default::default() }
}

/// The body of the response from the source's broker at `address`.
pub(super) fn unwrapped(answer: &Answer, address: &str) -> Result<Vec<u8>, ClientError> {
    let response: DescribeNodeResponse<'_> = answer.decode()?;
    let (code, message) = (response.error_code, response.error_message);
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(response.document.to_vec()),
        Some(ErrorCode::NetworkException) => {
            let error =
                io::Error::other(format!("the target reports: {}", message.unwrap_or_default()));
            Err(ClientError::Unreachable { address: address.to_owned(), error })
        }
        _ => Err(ClientError::refused("could not ask the source", code, message)),
    }
}

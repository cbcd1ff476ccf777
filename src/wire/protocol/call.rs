//! Requests from one node to another, represented as data.

use core::fmt;
use core::ops::RangeInclusive;

use super::{ApiKey, DecodeError, Request, Response, Writer};

/// A request, encoded in every version that the caller supports, because the peer's versions are
/// not known yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Call {
    api: ApiKey,
    /// The encoded body for each version, oldest first.
    bodies: Vec<(i16, Vec<u8>)>,
}

impl Call {
    /// Encodes `request` in each of `versions`.
    ///
    /// # Panics
    ///
    /// Panics if a field is too long for the wire format or a version is not defined.
    pub fn new<'a, M: Request<'a>>(versions: RangeInclusive<i16>, request: &M) -> Self {
        let encode = |version| {
            let mut writer = Writer::default();
            request.encode(version, &mut writer).expect("a node's own request fits the wire");
            (version, writer.into_bytes())
        };
        Self { api: M::API, bodies: versions.map(encode).collect() }
    }

    /// A request that is already encoded, in one version.
    pub fn encoded(api: ApiKey, version: i16, body: Vec<u8>) -> Self {
        Self { api, bodies: vec![(version, body)] }
    }

    pub fn api(&self) -> ApiKey {
        self.api
    }

    /// The newest version and its body.
    pub fn newest(&self) -> (i16, &[u8]) {
        self.newest_of(&(0..=i16::MAX)).expect("a call has a version")
    }

    /// The newest version that is also in `served`, and its body.
    pub fn newest_of(&self, served: &RangeInclusive<i16>) -> Option<(i16, &[u8])> {
        let (version, body) = self.bodies.iter().rfind(|(version, _)| served.contains(version))?;
        Some((*version, body))
    }
}

/// The response to a call, without its header.
#[derive(Clone, Copy, Debug)]
pub struct CallResponse<'a> {
    pub version: i16,
    pub body: &'a [u8],
}

impl<'a> CallResponse<'a> {
    /// Decodes the body.
    ///
    /// # Errors
    ///
    /// Fails if the body is not a valid `M`.
    pub fn decode<M: Response<'a>>(self) -> Result<M, DecodeError> {
        M::decode(self.body, self.version)
    }
}

/// Why a call got no response. After `Closed` or `TimedOut`, the peer may have executed the
/// request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallFailure {
    /// The host is reachable, but nothing listens on the port.
    Refused,
    Unreachable,
    Closed,
    TimedOut,
    /// The peer serves none of the call's versions.
    Unsupported,
    /// A different node is at the address. The call was not sent to it.
    WrongNode,
    /// The peer's inter-broker listener is not among its registered listeners.
    WrongListener,
    /// This node has no file descriptor or thread left for another connection.
    Exhausted,
    /// The peer runs, but the TLS handshake or the SASL login with it did not succeed.
    NotAdmitted,
}

impl fmt::Display for CallFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Refused => "connection refused",
            Self::NotAdmitted => "the TLS handshake or the SASL login failed",
            Self::Unreachable => "the host is unknown or unreachable",
            Self::Closed => "the connection was closed",
            Self::TimedOut => "no response in time",
            Self::Unsupported => "it does not serve this request: check its version and the port",
            Self::WrongNode => "another node answers at its address",
            Self::WrongListener => {
                "its inter.broker.listener.name is not among its known listeners"
            }
            Self::Exhausted => {
                "this node cannot open more connections: raise `ulimit -n` and `ulimit -u`"
            }
        })
    }
}

pub type CallResult<'a> = Result<CallResponse<'a>, CallFailure>;

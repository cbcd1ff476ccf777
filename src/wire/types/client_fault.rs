//! What makes the broker disconnect a client.

/// Why the broker disconnected a client: a label of the metrics and a field of the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClientFault {
    /// The client speaks TLS, the listener does not.
    Tls,
    /// The client speaks HTTP.
    Http,
    /// A load balancer announces the client with a PROXY protocol header.
    ProxyProtocol,
    /// The bytes are not a request.
    Malformed,
    TooLarge,
    /// The broker does not have this API, or not in this version.
    Unsupported,
    /// A produce request with `acks=0` failed. Closing the connection is all that tells the client.
    Unacknowledged,
    /// The client did not read its responses while other requests waited for their memory.
    NotReading,
}

impl ClientFault {
    /// All of them, in the order of their declaration.
    pub const ALL: [Self; 8] = [
        Self::Tls,
        Self::Http,
        Self::ProxyProtocol,
        Self::Malformed,
        Self::TooLarge,
        Self::Unsupported,
        Self::Unacknowledged,
        Self::NotReading,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Tls => "tls",
            Self::Http => "http",
            Self::ProxyProtocol => "proxy_protocol",
            Self::Malformed => "malformed",
            Self::TooLarge => "too_large",
            Self::Unsupported => "unsupported_version",
            Self::Unacknowledged => "produce_failed",
            Self::NotReading => "not_reading",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_in_the_order_of_their_numbers() {
        let numbers = ClientFault::ALL.map(|fault| fault as usize);
        assert_eq!(numbers, [0, 1, 2, 3, 4, 5, 6, 7]);
    }
}

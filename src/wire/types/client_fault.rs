//! The reasons for which the broker disconnects a client.

/// Why the broker disconnected a client. Used as a metric label and a log field.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClientFault {
    /// The client sent a TLS handshake to a plaintext listener.
    Tls,
    /// The client sent an HTTP request.
    Http,
    /// A load balancer sent a PROXY protocol header.
    ProxyProtocol,
    /// The bytes are not a valid request.
    Malformed,
    TooLarge,
    /// The broker does not support the API or its version.
    Unsupported,
    /// A produce request with `acks=0` failed. Closing the connection is the only way to notify the
    /// client.
    Unacknowledged,
    /// The client did not read its responses while other requests were waiting for that memory.
    NotReading,
    /// The client did not begin a TLS handshake at a TLS listener.
    Plaintext,
    /// The TLS handshake failed.
    Handshake,
    /// The SASL login failed, was left out, or took too long.
    Login,
    /// The client did not authenticate again before its session expired.
    SessionExpired,
}

impl ClientFault {
    /// All variants, in declaration order.
    pub const ALL: [Self; 12] = [
        Self::Tls,
        Self::Http,
        Self::ProxyProtocol,
        Self::Malformed,
        Self::TooLarge,
        Self::Unsupported,
        Self::Unacknowledged,
        Self::NotReading,
        Self::Plaintext,
        Self::Handshake,
        Self::Login,
        Self::SessionExpired,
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
            Self::Plaintext => "plaintext",
            Self::Handshake => "tls_handshake",
            Self::Login => "login",
            Self::SessionExpired => "session_expired",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_in_the_order_of_their_numbers() {
        let numbers = ClientFault::ALL.map(|fault| fault as usize);
        assert_eq!(numbers, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11]);
    }
}

//! TLS connections and the login at the gate.

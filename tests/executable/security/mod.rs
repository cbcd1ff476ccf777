//! TLS, SASL and ACLs.

mod administration;
mod certificates;
mod commands;
mod credentials;
mod mechanisms;
mod permissions;
mod transport;

//! TLS, SASL and ACLs.

pub mod administration;
mod certificates;
mod commands;
mod credentials;
mod mechanisms;
mod permissions;
mod transport;

//! Authorization of administration, forwarding and the controller listener.

mod alterations;
pub mod cluster;
mod denials;
mod forwarding;
mod joining;
mod listener;
mod loading;

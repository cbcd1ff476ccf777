//! Asks a cluster about its state and judges the answers, for the commands and the console. Nothing
//! here prints.

pub mod acl_forms;
pub mod copy_meter;
pub mod doctor;
pub mod figures;
pub mod mirrors;
pub mod objectives;
pub mod overview;
pub mod place;
pub mod positions;
pub mod self_test;
pub mod stalls;
pub mod timestamp;
pub mod units;

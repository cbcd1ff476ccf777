//! Loads of many consumer group members. Each one that is a program prints its figures as JSON.

mod classic;
pub(crate) mod committers;
pub(crate) mod consumers;
pub(crate) mod members;
mod subscriber;

use std::time::Duration;

/// The group id in loads with a single group.
const GROUP: &str = "group";
/// Response timeout; longer than the rebalance timeout, for which a coordinator may hold a
/// response.
const ANSWER_MAX: Duration = Duration::from_secs(70);

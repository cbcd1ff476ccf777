//! The commands as users type them, run with the real binary against a real broker on a free port.
#![allow(clippy::unwrap_used, unreachable_pub)]

#[path = "cli/administration.rs"]
mod administration;
#[path = "cli/balancing.rs"]
mod balancing;
#[path = "cli/bench.rs"]
mod bench;
#[path = "cli/broker.rs"]
mod broker;
#[path = "cli/cluster.rs"]
mod cluster;
#[path = "cli/compaction.rs"]
mod compaction;
#[path = "cli/costs.rs"]
mod costs;
#[path = "cli/groups.rs"]
mod groups;
#[path = "cli/inspect.rs"]
mod inspect;
#[path = "cli/records.rs"]
mod records;
#[path = "cli/sending.rs"]
mod sending;
#[path = "cli/strays.rs"]
mod strays;
#[path = "cli/terminal.rs"]
mod terminal;
#[path = "cli/topics.rs"]
mod topics;
#[path = "cli/transactions.rs"]
mod transactions;
#[path = "cli/verify.rs"]
mod verify;
#[path = "cli/watching.rs"]
mod watching;

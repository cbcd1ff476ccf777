//! Self-identifying records, and a ledger that detects lost, duplicated, reordered or corrupt ones.

mod acceptances;
mod finding;
mod identity;
mod ledger;
#[cfg(test)]
mod tests;

pub use acceptances::{Acceptances, FetchStamp};
pub use finding::Finding;
pub use identity::{Damaged, Identity};
pub use ledger::{Ledger, Repeats, Written};

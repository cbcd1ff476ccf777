//! Records that say who wrote them, and a ledger that finds what is wrong with those that come back.

mod finding;
mod identity;
mod ledger;
#[cfg(test)]
mod tests;

pub use finding::Finding;
pub use identity::{Damaged, Identity};
pub use ledger::{Ledger, Repeats, Written};

//! A node's side of cluster membership: it registers, maintains its session, and derives its
//! broker's image from the cluster image. Performs no I/O.

mod enforcement;
mod entries;
mod farewell;
mod forgotten;
mod history;
mod lifecycle;
mod projection;
mod protection;
mod refusal;
mod requests;
#[cfg(test)]
mod tests;

pub use self::enforcement::{EnforcementGap, dropped_authorizer, note_authorizer};
pub use self::entries::journal_entries;
pub use self::forgotten::{forgotten_replicas, stray_marks};
pub use self::history::forgotten_history;
pub use self::lifecycle::{Lifecycle, LifecycleNotice, NodeFacts};
pub use self::projection::{Projection, removed_topics};
pub use self::protection::{Applicant, demands_logins, protection_features};
pub use self::requests::{GivenUp, describe_quorum, high_watermark};

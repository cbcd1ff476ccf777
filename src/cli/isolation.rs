//! The `--isolation` option.

use clap::{Args, ValueEnum};

use crate::client::Cluster;

#[derive(Clone, Copy, Debug, Args)]
pub(super) struct IsolationArg {
    /// How to treat records of transactions
    #[arg(
        long,
        visible_alias = "isolation-level",
        value_enum,
        value_name = "LEVEL",
        default_value = "read_uncommitted"
    )]
    isolation: IsolationName,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum IsolationName {
    /// Include open and aborted transactions
    #[value(name = "read_uncommitted")]
    Uncommitted,
    /// A partition ends before its oldest open transaction, and aborted records are not read
    #[value(name = "read_committed")]
    Committed,
}

impl IsolationArg {
    pub(super) fn apply(self, mut cluster: Cluster) -> Cluster {
        cluster.set_read_committed(self.isolation == IsolationName::Committed);
        cluster
    }
}

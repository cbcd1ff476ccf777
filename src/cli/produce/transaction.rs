//! The transactions of `millstream produce`.

use core::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCompleter;

use crate::cli::names::complete_transactional_id;
use crate::cli::{CliError, units};
use crate::client::{Producer, TransactionOptions};

#[derive(Debug, Args)]
#[command(next_help_heading = "Transactions")]
pub(super) struct ProduceTransactionArgs {
    /// Write the input in one transaction: it is committed when the input ends, and aborted on an error
    /// or Ctrl-C. An earlier producer with this id is fenced
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new(),
        add = ArgValueCompleter::new(complete_transactional_id))]
    transactional_id: Option<String>,
    /// Commit after every N records instead
    #[arg(long, value_name = "N", requires = "transactional_id",
        value_parser = clap::value_parser!(u64).range(1..))]
    transaction_records: Option<u64>,
    /// The broker aborts a transaction that is open for longer; at most its transaction.max.timeout.ms
    #[arg(long, value_name = "SECONDS", default_value_t = 60, requires = "transactional_id",
        value_parser = clap::value_parser!(u64).range(1..))]
    transaction_timeout: u64,
}

impl ProduceTransactionArgs {
    pub(super) fn options(&self) -> Option<TransactionOptions> {
        let timeout = Duration::from_secs(self.transaction_timeout);
        let id = self.transactional_id.as_ref()?;
        Some(TransactionOptions { timeout, ..TransactionOptions::new(id) })
    }

    pub(super) fn commits_after(&self, records: u64) -> bool {
        self.transaction_records.is_some_and(|every| records.is_multiple_of(every))
    }
}

/// Aborts the transaction after `error`. Returns the error, extended with the transaction's outcome
/// and the number of records committed earlier.
pub(super) fn abort(producer: Producer, id: &str, error: &CliError) -> CliError {
    let committed = units::count(producer.sent().records, "record");
    let outcome = if producer.is_commit_in_doubt() {
        format!(
            "`millstream transactions describe {id}` shows whether the transaction was committed"
        )
    } else {
        match producer.abandon() {
            Err(error) if !error.ends_transaction() => {
                "the broker will abort the transaction when it times out"
            }
            _ => "the transaction was aborted",
        }
        .to_owned()
    };
    failure!("{error}; {outcome} (committed before that: {committed})")
}

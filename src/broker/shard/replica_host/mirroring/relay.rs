//! Passes a command's requests on to a source, with the mirror's credentials.

use core::time::Duration;
use std::collections::BTreeMap;

use super::links::failure_text;
use super::{MirrorContext, MirrorPart, SourceAnswer};
use crate::partitions::Answer;
use crate::protocol::{CallFailure, ErrorCode};
use crate::request::RelayOrder;
use crate::store::Reply;
use crate::types::{Address, Instant};

const TIMEOUT: Duration = Duration::from_secs(25);
/// Limit on a shard's relayed calls, each of which may bring megabytes.
const PENDING_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct SourceRelay {
    pending: BTreeMap<u64, (Reply, Address)>,
    last_token: u64,
    answers: Vec<(Reply, Answer)>,
}

impl SourceRelay {
    pub(super) fn next_answer(&mut self) -> Option<(Reply, Answer)> {
        self.answers.pop()
    }

    pub(super) fn begin(&mut self, ctx: &mut MirrorContext<'_>, order: RelayOrder) {
        let RelayOrder { reply, mirror, to, call } = order;
        // The credentials go only to addresses that the settings or the source itself have named.
        let is_known = |to: &Address| {
            ctx.links.get(&mirror).is_some_and(|it| it.addresses().any(|it| it == to))
        };
        let (code, reason) = match to.or_else(|| ctx.any_source_address(&mirror)).filter(is_known) {
            None => (ErrorCode::BrokerNotAvailable, "the source has not advertised this address"),
            Some(_) if self.pending.len() >= PENDING_MAX => {
                (ErrorCode::NetworkException, "too many requests wait for the source")
            }
            Some(to) => {
                self.last_token += 1;
                ctx.call_source(&mirror, (0, &to), call, TIMEOUT, self.last_token);
                self.pending.insert(self.last_token, (reply, to));
                return;
            }
        };
        self.answers.push((reply, Answer::Relayed(Err((code, reason.into())))));
    }
}

impl MirrorPart for SourceRelay {
    fn deadline(&self) -> Option<Instant> {
        self.answers.first().map(|_| Instant::new(0))
    }

    fn source_answered(&mut self, _: &mut MirrorContext<'_>, answer: &SourceAnswer<'_>) {
        let Some((reply, to)) = self.pending.remove(&answer.token) else { return };
        let result = answer.result.map(|it| it.body.to_vec()).map_err(|failure| {
            let code = match failure {
                CallFailure::WrongNode => ErrorCode::InconsistentClusterId,
                CallFailure::NotAdmitted => ErrorCode::SaslAuthenticationFailed,
                _ => ErrorCode::NetworkException,
            };
            (code, failure_text(&to, failure))
        });
        self.answers.push((reply, Answer::Relayed(result)));
    }
}

//! Keeps the changes that a request asks for until the controller has decided them, so that the
//! audit log has only those that took effect.

use crate::audit::bounded;
use crate::request::context::{Context, Frame};
use crate::types::Requester;

/// Limit on the descriptions of one request, which can name a partition in four bytes. It exceeds
/// what the audit log takes at once, so that log counts an excess as dropped.
const ITEMS_MAX: usize = 20_000;

/// One description for each item of a command. Empty without an audit file.
#[derive(Debug)]
pub(super) struct AuditTrail {
    who: Requester,
    api: &'static str,
    descriptions: Vec<String>,
}

impl AuditTrail {
    /// The descriptions must not contain a secret.
    pub(super) fn new(
        ctx: &Context<'_>,
        frame: &Frame<'_>,
        validate_only: bool,
        descriptions: impl Iterator<Item = String>,
    ) -> Self {
        let is_kept = !validate_only && ctx.settings.security.audit.file.is_some();
        let descriptions = descriptions.take(if is_kept { ITEMS_MAX } else { 0 });
        let descriptions = descriptions.map(|text| bounded(&text).to_owned()).collect();
        Self { who: frame.requester.clone(), api: frame.api.name(), descriptions }
    }

    /// Records the items that the controller has accepted.
    pub(super) fn record<T, E>(&mut self, ctx: &mut Context<'_>, results: &[Result<T, E>]) {
        for (description, _) in self.descriptions.drain(..).zip(results).filter(|it| it.1.is_ok()) {
            ctx.audit_change_by(&self.who, self.api, || description);
        }
    }
}

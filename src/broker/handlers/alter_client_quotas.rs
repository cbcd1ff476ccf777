//! AlterClientQuotas: the quotas of users, clients and addresses (KIP-546).

use super::audit_trail::AuditTrail;
use crate::calls::arrays::{lists_of, nest};
use crate::controller::{Answer, Command, QuotaAlteration};
use crate::metadata::{QuotaEntity, QuotaValue};
use crate::protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlteredEntry, EntityData,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::types::CollectTree as _;

/// A request that waits for the controller's result.
#[derive(Debug)]
struct AlterClientQuotas {
    entities: Vec<QuotaEntity>,
    audit: AuditTrail,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, AlterClientQuotasRequest, "an AlterClientQuotas");
    let alterations = request.entries.iter().map(|entry| {
        let parts = entry.entity.iter();
        let quotas = entry
            .ops
            .iter()
            .map(|op| (op.key.to_owned(), (!op.remove).then(|| QuotaValue::new(op.value))));
        QuotaAlteration {
            entity: parts
                .map(|part| (part.entity_type.to_owned(), part.entity_name.map(str::to_owned)))
                .collect_tree(),
            quotas: quotas.collect(),
        }
    });
    let alterations: Vec<QuotaAlteration> = alterations.collect();
    let entities = alterations.iter().map(|alteration| alteration.entity.clone()).collect();
    let audit =
        AuditTrail::new(ctx, frame, request.validate_only, alterations.iter().map(describe));
    ctx.command(Command::AlterQuotas { alterations, validate_only: request.validate_only });
    Handled::wait_for(AlterClientQuotas { entities, audit })
}

fn describe(QuotaAlteration { entity, quotas }: &QuotaAlteration) -> String {
    let parts = entity.iter().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("the default {kind}"),
    });
    let changes = quotas.iter().map(|(name, value)| match value {
        Some(value) => format!("{name}={}", value.get()),
        None => format!("{name} removed"),
    });
    let (parts, changes) = (Vec::from_iter(parts), Vec::from_iter(changes));
    format!("altered the quotas of {}: {}", parts.join(" with "), changes.join(", "))
}

impl Pending for AlterClientQuotas {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let results = answer_of!(answer, Answer::QuotasAltered);
        self.audit.record(ctx, &results);
        let entities = lists_of(self.entities.iter(), |entity| {
            let parts = entity.iter();
            parts.map(|(entity_type, entity_name)| EntityData {
                entity_type,
                entity_name: entity_name.as_deref(),
            })
        });
        let entries = nest(&results, &entities, |result, entity| AlteredEntry {
            error_code: match result {
                Ok(()) => ErrorCode::None.code(),
                Err(_) => ErrorCode::InvalidRequest.code(),
            },
            error_message: result.as_ref().err().map(String::as_str),
            entity,
        });
        let entries = Array::new(&entries);
        ctx.write(&AlterClientQuotasResponse { entries, ..Default::default() });
        Step::Responded
    }
}

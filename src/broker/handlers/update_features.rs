//! UpdateFeatures: changes the cluster's feature levels, all or none (KIP-584).

use super::audit_trail::AuditTrail;
use crate::controller::{Answer, Command, FeatureUpdate};
use crate::protocol::messages::update_features::{
    UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use crate::protocol::{Array, ErrorCode, Message as _};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::error::feature_update_error_code;

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// A request that waits for the controller's result.
#[derive(Debug)]
struct UpdateFeatures {
    version: i16,
    names: Vec<String>,
    audit: AuditTrail,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let Ok(request) = UpdateFeaturesRequest::decode(frame.body, frame.version) else {
        return Handled::Close("an UpdateFeatures request that cannot be decoded");
    };
    let updates = request.feature_updates.iter().map(|update| FeatureUpdate {
        name: update.feature.to_owned(),
        level: update.max_version_level,
        downgrade: match frame.version {
            0 => Some(update.allow_downgrade),
            _ => match update.upgrade_type {
                UPGRADE => Some(false),
                SAFE_DOWNGRADE | UNSAFE_DOWNGRADE => Some(true),
                _ => None,
            },
        },
    });
    let updates: Vec<FeatureUpdate> = updates.collect();
    let names = updates.iter().map(|update| update.name.clone()).collect();
    let changes =
        updates.iter().map(|it| format!("set the feature {} to level {}", it.name, it.level));
    let audit = AuditTrail::new(ctx, frame, request.validate_only, changes);
    ctx.command(Command::UpdateFeatures { updates, validate_only: request.validate_only });
    let operation = UpdateFeatures { version: frame.version, names, audit };
    Handled::wait_for(operation)
}

impl Pending for UpdateFeatures {
    /// Writes the response. The first error applies to the whole request; per-feature results
    /// appear only on success and before version 2.
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer, correlation_id: i32) -> Step {
        let Answer::FeaturesUpdated(results) = answer else {
            unreachable!("an update of features was answered by {answer:?}")
        };
        if results.iter().all(Result::is_ok) {
            self.audit.record(ctx, &results);
        }
        let rows: Vec<(i16, Option<String>)> = results
            .iter()
            .map(|result| match result {
                Ok(()) => (ErrorCode::None.code(), None),
                Err(error) => (feature_update_error_code(error).code(), Some(error.to_string())),
            })
            .collect();
        let first = rows.iter().find(|(code, _)| *code != 0);
        let results: Vec<UpdatableFeatureResult<'_>> = rows
            .iter()
            .zip(&self.names)
            .map(|((error_code, message), feature)| UpdatableFeatureResult {
                feature,
                error_code: *error_code,
                error_message: message.as_deref(),
            })
            .collect();
        let response = UpdateFeaturesResponse {
            error_code: first.map_or(0, |(code, _)| *code),
            error_message: first.and_then(|(_, message)| message.as_deref()),
            results: if first.is_none() { Array::new(&results) } else { Array::EMPTY },
            ..Default::default()
        };
        ctx.state.responder.respond(correlation_id, self.version, &response, []);
        Step::Responded
    }
}

//! UpdateFeatures: changes the cluster's feature levels, all or none (KIP-584).

use super::audit_trail::AuditTrail;
use crate::controller::{Answer, Command, FeatureUpdate};
use crate::protocol::Array;
use crate::protocol::messages::update_features::{
    UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::error::feature_update_error_code;

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// A request that waits for the controller's result.
#[derive(Debug)]
struct UpdateFeatures {
    names: Vec<String>,
    audit: AuditTrail,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, UpdateFeaturesRequest, "an UpdateFeatures");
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
    Handled::wait_for(UpdateFeatures { names, audit })
}

impl Pending for UpdateFeatures {
    /// Writes the response. The first error applies to the whole request; per-feature results
    /// appear only on success and before version 2.
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let results = answer_of!(answer, Answer::FeaturesUpdated);
        let failure = results.iter().find_map(|result| result.as_ref().err());
        if failure.is_none() {
            self.audit.record(ctx, &results);
        }
        let updated = self.names.iter().take(results.len()).filter(|_| failure.is_none());
        let results = Vec::from_iter(updated.map(|feature| UpdatableFeatureResult {
            feature,
            error_code: 0,
            error_message: None,
        }));
        let message = failure.map(ToString::to_string);
        ctx.write(&UpdateFeaturesResponse {
            error_code: failure.map_or(0, |error| feature_update_error_code(error).code()),
            error_message: message.as_deref(),
            results: Array::new(&results),
            ..Default::default()
        });
        Step::Responded
    }
}

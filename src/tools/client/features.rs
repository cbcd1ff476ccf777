//! Reads and changes the feature levels of a cluster (KIP-584).

use std::collections::BTreeMap;

use super::admin::change;
use super::connection::versions_request;
use super::{ClientError, Cluster};
use crate::protocol::Array;
use crate::protocol::messages::api_versions::ApiVersionsResponse;
use crate::protocol::messages::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

/// A feature's level in the cluster, and the levels that the responding broker supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FeatureLevels {
    /// 0 if the feature is disabled.
    pub finalized: i16,
    pub supported_min: i16,
    pub supported_max: i16,
}

/// Returns the features by name.
///
/// # Errors
///
/// Fails if no broker responds.
pub fn describe(cluster: &mut Cluster) -> Result<BTreeMap<String, FeatureLevels>, ClientError> {
    let answer = cluster.ask_any(&versions_request())?;
    let response: ApiVersionsResponse<'_> = answer.decode()?;
    let mut features = BTreeMap::<String, FeatureLevels>::new();
    for it in response.supported_features {
        let levels = features.entry(it.name.to_owned()).or_default();
        (levels.supported_min, levels.supported_max) = (it.min_version, it.max_version);
    }
    for it in response.finalized_features {
        features.entry(it.name.to_owned()).or_default().finalized = it.max_version_level;
    }
    Ok(features)
}

/// Sets the level of one feature. A lower level than the present one needs `is_downgrade`.
///
/// # Errors
///
/// Fails if the controller rejects the request or does not respond.
pub fn set(
    cluster: &mut Cluster,
    feature: &str,
    level: i16,
    is_downgrade: bool,
) -> Result<(), ClientError> {
    let updates = [FeatureUpdateKey {
        feature,
        max_version_level: level,
        upgrade_type: if is_downgrade { SAFE_DOWNGRADE } else { UPGRADE },
        ..Default::default()
    }];
    let request =
        UpdateFeaturesRequest { feature_updates: Array::new(&updates), ..Default::default() };
    change(cluster, &request, |answer, response| {
        // Before version 2, a broker may report the error only in the feature's result.
        let own = response.results.iter().map(|it| (it.error_code, it.error_message));
        let results = own.chain([(response.error_code, response.error_message)]);
        answer.check_all(results, || format!("could not set {feature} to {level}"))
    })
}

//! The administrator's requests before share consumers start.

use crate::client::scripted::{ResponseFrame, Round};
use crate::client::transactional::succeeded;
use crate::metadata::resource_type;
use crate::model::Model;
use crate::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use crate::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use crate::protocol::messages::update_features::{
    FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::shares::{DEAD_LETTERS, ShareGroupPlan};

const TIMEOUT_MILLIS: i32 = 1000;
/// Expected errors of a cluster whose nodes are down or have not learned the previous step.
const CLUSTER_REFUSALS: [ErrorCode; 3] = [
    ErrorCode::InvalidUpdateVersion,
    ErrorCode::InvalidReplicationFactor,
    ErrorCode::InvalidConfig,
];

/// The settings of the groups come last, so a broker that has them also has the rest.
#[derive(Clone, Copy, Debug)]
pub(super) enum ShareSetupStep {
    Feature,
    DeadLetterTopic,
    /// The settings of the group with this index.
    Group(usize),
}

impl ShareSetupStep {
    pub(super) fn first(model: &Model) -> Self {
        let needs_feature = model.shares.groups.iter().any(|group| group.plan.has_dead_letters);
        if needs_feature { Self::Feature } else { Self::Group(0) }
    }

    pub(super) fn ask(self, model: &Model, round: &mut Round) {
        match self {
            Self::Feature => enable_dead_letters(round),
            Self::DeadLetterTopic => create_topic(round),
            Self::Group(index) => alter_group(round, &model.shares.groups[index].plan),
        }
    }

    /// Returns the step to take next.
    pub(super) fn answered(
        self,
        model: &mut Model,
        frame: &ResponseFrame<'_>,
    ) -> Result<Self, String> {
        let (error, next) = match self {
            Self::Feature => {
                (frame.decode::<UpdateFeaturesResponse<'_>>()?.error_code, Self::DeadLetterTopic)
            }
            Self::DeadLetterTopic => {
                let topics = frame.decode::<CreateTopicsResponse<'_>>()?.topics;
                let error = topics.iter().next().ok_or("no topic in a response")?.error_code;
                let exists = error == ErrorCode::TopicAlreadyExists.code();
                (if exists { 0 } else { error }, Self::Group(0))
            }
            Self::Group(index) => {
                let results = frame.decode::<IncrementalAlterConfigsResponse<'_>>()?.responses;
                let result = results.iter().next().ok_or("no resource in a response")?;
                (result.error_code, Self::Group(index + 1))
            }
        };
        let is_refused =
            model.cluster.is_some() && CLUSTER_REFUSALS.iter().any(|it| it.code() == error);
        if is_refused || !succeeded(&format!("the step {self:?}"), error)? {
            return Ok(self);
        }
        let shares = &mut model.shares;
        shares.is_set_up = matches!(next, Self::Group(index) if index == shares.groups.len());
        Ok(next)
    }
}

fn enable_dead_letters(round: &mut Round) {
    let updates =
        [FeatureUpdateKey { feature: "share.version", max_version_level: 2, ..Default::default() }];
    let request = UpdateFeaturesRequest {
        timeout_ms: TIMEOUT_MILLIS,
        feature_updates: Array::new(&updates),
        validate_only: false,
    };
    round.send(2, &request);
}

fn create_topic(round: &mut Round) {
    let configs = [
        ("errors.deadletterqueue.group.enable", "true"),
        ("cleanup.policy", "delete"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
    ];
    let configs = configs.map(|(name, value)| CreatableTopicConfig { name, value: Some(value) });
    let topics = [CreatableTopic {
        name: DEAD_LETTERS,
        num_partitions: 2,
        replication_factor: -1,
        configs: Array::new(&configs),
        ..Default::default()
    }];
    let topics = Array::new(&topics);
    round
        .send(7, &CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MILLIS, validate_only: false });
}

fn alter_group(round: &mut Round, plan: &ShareGroupPlan) {
    let settings = plan.settings();
    let configs: Vec<_> = settings
        .iter()
        .map(|(name, value)| AlterableConfig { name, config_operation: 0, value: Some(value) })
        .collect();
    let resources = [AlterConfigsResource {
        resource_type: resource_type::GROUP,
        resource_name: plan.name,
        configs: Array::new(&configs),
    }];
    let resources = Array::new(&resources);
    round.send(1, &IncrementalAlterConfigsRequest { resources, validate_only: false });
}

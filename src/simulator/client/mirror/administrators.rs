//! Clients that change topics and mirrors. The metadata shows whether they have succeeded.

use super::{LATE, MILLISECOND};
use crate::client::View;
use crate::client::scripted::{ResponseFrame, Round, Script};
use crate::metadata::resource_type::{BROKER, TOPIC};
use crate::protocol::Array;
use crate::protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use crate::protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use crate::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};

const LATE_PARTITIONS_MAX: i32 = 3;
/// The clients' time before each partition of the late topic.
const GROWTH_NANOS: u64 = 120 * MILLISECOND;

/// Creates the late topic, and adds partitions to it.
#[derive(Debug)]
pub(super) struct TopicGrower;

impl Script for TopicGrower {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        round.rest_nanos = 1 + view.prng.below(GROWTH_NANOS / 2);
        let Some(image) = view.model.image().filter(|_| !view.winding_down) else { return };
        let count = ((view.now / GROWTH_NANOS) as i32).min(LATE_PARTITIONS_MAX);
        let (timeout_ms, validate_only) = (1000, false);
        match image.topic_named(LATE).map_or(0, |it| it.partitions.len() as i32) {
            present if present >= count => {}
            0 => {
                let topics = [CreatableTopic {
                    name: LATE,
                    num_partitions: 1,
                    replication_factor: -1,
                    ..Default::default()
                }];
                round.send(
                    7,
                    &CreateTopicsRequest { topics: Array::new(&topics), timeout_ms, validate_only },
                );
            }
            _ => {
                let topics = [CreatePartitionsTopic { name: LATE, count, assignments: None }];
                round.send(
                    3,
                    &CreatePartitionsRequest {
                        topics: Array::new(&topics),
                        timeout_ms,
                        validate_only,
                    },
                );
            }
        }
    }

    fn answered(&mut self, _: &mut View<'_>, _: &ResponseFrame<'_>) -> Result<(), String> {
        Ok(())
    }

    fn is_done(&self) -> bool {
        true
    }
}

/// Sends the orders in the site's model, as `millstream mirror` would.
#[derive(Debug)]
pub(super) struct MirrorAdministrator;

impl Script for MirrorAdministrator {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        round.rest_nanos = 3 * MILLISECOND;
        for order in view.model.site.orders.drain(..) {
            let configs = order.changes.iter().map(|(name, value)| AlterableConfig {
                name,
                config_operation: value.is_none().into(),
                value: value.as_deref(),
            });
            let configs: Vec<_> = configs.collect();
            let (resource_type, resource_name) =
                order.topic.as_deref().map_or((BROKER, ""), |it| (TOPIC, it));
            let resources = [AlterConfigsResource {
                resource_type,
                resource_name,
                configs: Array::new(&configs),
            }];
            round.send(
                1,
                &IncrementalAlterConfigsRequest {
                    resources: Array::new(&resources),
                    validate_only: false,
                },
            );
        }
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        let response: IncrementalAlterConfigsResponse<'_> = frame.decode()?;
        let refusal = response.responses.iter().find(|it| it.error_code != 0);
        view.model.site.last_refusal = refusal.map(|it| format!("{it:?}"));
        Ok(())
    }

    fn is_done(&self) -> bool {
        true
    }
}

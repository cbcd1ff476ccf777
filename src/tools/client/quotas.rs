//! Quotas of users, client ids and addresses (KIP-546).

use std::collections::BTreeMap;

use super::admin::change;
use super::{ClientError, Cluster};
use crate::protocol::Array;
use crate::protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use crate::protocol::messages::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};
use crate::types::CollectTree as _;

/// Match type for an entity with exactly the given name.
const EXACTLY: i8 = 0;
/// Match type for the default entity of a type.
const DEFAULT: i8 = 1;

/// The subject of a quota. Maps entity types, such as `user` and `client-id`, to a name, or to
/// `None` for the type's default.
pub type Entity = BTreeMap<String, Option<String>>;

/// The quotas of one entity.
#[derive(Clone, PartialEq, Debug)]
pub struct Quotas {
    pub entity: Entity,
    /// Quota values by name, such as `producer_byte_rate`.
    pub values: BTreeMap<String, f64>,
}

/// Returns the quotas of all entities that include the components of `filter`. An empty filter
/// matches every entity.
///
/// # Errors
///
/// Fails if the request is rejected or no broker responds.
pub fn describe(cluster: &mut Cluster, filter: &Entity) -> Result<Vec<Quotas>, ClientError> {
    let components: Vec<ComponentData<'_>> = filter
        .iter()
        .map(|(kind, name)| ComponentData {
            entity_type: kind,
            match_type: if name.is_some() { EXACTLY } else { DEFAULT },
            r#match: name.as_deref(),
        })
        .collect();
    let request =
        DescribeClientQuotasRequest { components: Array::new(&components), strict: false };
    let answer = cluster.ask_any(&request)?;
    let response: DescribeClientQuotasResponse<'_> = answer.decode()?;
    let what = || "could not read the quotas".to_owned();
    answer.check_all([(response.error_code, response.error_message)], what)?;
    let entries = response.entries.into_iter().flatten();
    Ok(entries
        .map(|entry| Quotas {
            entity: entry
                .entity
                .iter()
                .map(|part| (part.entity_type.to_owned(), part.entity_name.map(str::to_owned)))
                .collect_tree(),
            values: entry.values.iter().map(|it| (it.key.to_owned(), it.value)).collect_tree(),
        })
        .collect())
}

/// Sets an entity's quotas. A value of `None` removes the quota.
///
/// # Errors
///
/// Fails if the controller rejects the request, in which case no quota changes.
pub fn alter(
    cluster: &mut Cluster,
    entity: &Entity,
    changes: &[(String, Option<f64>)],
) -> Result<(), ClientError> {
    let parts: Vec<EntityData<'_>> = entity
        .iter()
        .map(|(kind, name)| EntityData { entity_type: kind, entity_name: name.as_deref() })
        .collect();
    let ops: Vec<OpData<'_>> = changes
        .iter()
        .map(|(key, value)| OpData { key, value: value.unwrap_or(0.0), remove: value.is_none() })
        .collect();
    let entries = [EntryData { entity: Array::new(&parts), ops: Array::new(&ops) }];
    let request = AlterClientQuotasRequest { entries: Array::new(&entries), validate_only: false };
    change(cluster, &request, |answer, response| {
        let what = "could not change the quotas";
        answer.sole(response.entries, |it| (it.error_code, it.error_message), what).map(drop)
    })
}

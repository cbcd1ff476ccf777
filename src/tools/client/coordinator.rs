//! Finds the coordinators of groups and transactional ids.

use std::collections::BTreeMap;

use super::cluster::join;
use super::{ClientError, Cluster, grouped};
use crate::protocol::messages::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::types::CollectTree as _;

/// A group's answer may have all its members or offsets.
const GROUPS_PER_REQUEST: usize = 100;
/// The key types of FindCoordinator, with their names.
const GROUP: (i8, &str) = (0, "group");
const TRANSACTIONAL_ID: (i8, &str) = (1, "transactional id");

/// The key whose coordinator is looked up.
#[derive(Clone, Copy, Debug)]
pub(super) enum Coordinated<'a> {
    Group(&'a str),
    TransactionalId(&'a str),
}

/// Results by key.
pub(super) type ByKey<T> = BTreeMap<String, Result<T, ClientError>>;

/// Returns the coordinator's node id and address.
pub(super) fn find_coordinator(
    cluster: &mut Cluster,
    of: Coordinated<'_>,
) -> Result<(i32, String), ClientError> {
    let (key, kind) = match of {
        Coordinated::Group(id) => (id, GROUP),
        Coordinated::TransactionalId(id) => (id, TRANSACTIONAL_ID),
    };
    let found = find_coordinators(cluster, kind, &[key])?.pop_first();
    found.expect("each response has a result").1
}

/// A broker before Kafka 3.0 answers only for the first key.
fn find_coordinators(
    cluster: &mut Cluster,
    (key_type, noun): (i8, &str),
    keys: &[&str],
) -> Result<ByKey<(i32, String)>, ClientError> {
    let key = keys[0];
    let request = FindCoordinatorRequest { key, key_type, coordinator_keys: Array::new(keys) };
    let answer = cluster.ask_any(&request)?;
    let whole: FindCoordinatorResponse<'_> = answer.decode()?;
    let FindCoordinatorResponse { error_code, error_message, node_id, host, port, .. } = whole;
    let first = Coordinator { key, error_code, error_message, node_id, host, port };
    let all = whole.coordinators.iter().chain(whole.coordinators.is_empty().then_some(first));
    let all = Vec::from_iter(all);
    if all.iter().any(|it| it.error_code == 0 && !cluster.known_brokers().contains_key(&it.node_id))
    {
        cluster.brokers()?;
    }
    let result = |it: &Coordinator<'_>| {
        let what = || format!("could not find the coordinator of {noun} {}", it.key);
        answer.check_all([(it.error_code, it.error_message)], what)?;
        // Require a coordinator that is listed in the metadata. If it later hangs, we can detect that
        // only by seeing other brokers drop it from the list.
        match cluster.known_brokers().contains_key(&it.node_id) {
            true => Ok((it.node_id, join(it.host, it.port))),
            false => {
                Err(ClientError::refused(what(), ErrorCode::CoordinatorNotAvailable.code(), None))
            }
        }
    };
    Ok(all.iter().map(|it| (it.key.to_owned(), result(it))).collect_tree())
}

/// Asks each coordinator about many of its groups at once, and retries those whose coordinator is
/// away or loading. `ask` gets an address, and may answer only for some of the groups.
pub(super) fn ask_about_groups<T>(
    cluster: &mut Cluster,
    ids: &[&str],
    ask: impl Fn(&mut Cluster, &str, &[&str]) -> Result<ByKey<T>, ClientError>,
) -> Result<BTreeMap<String, T>, ClientError> {
    let mut found = BTreeMap::new();
    let attempt = |cluster: &mut Cluster, found: &mut BTreeMap<String, T>, ids: &[&str]| {
        let mut addresses = BTreeMap::new();
        let missing = Vec::from_iter(ids.iter().copied().filter(|it| !found.contains_key(*it)));
        complete(&mut addresses, &missing, |ids| find_coordinators(cluster, GROUP, ids))?;
        let by_address = grouped(missing.iter().map(|id| (&addresses[*id].1, *id)));
        by_address.iter().try_for_each(|(to, ids)| complete(found, ids, |it| ask(cluster, to, it)))
    };
    for some in ids.chunks(GROUPS_PER_REQUEST) {
        while some.iter().any(|id| !found.contains_key(*id)) {
            let before = found.len();
            // After some progress, the time limit begins anew.
            cluster.through_failover(|cluster| match attempt(cluster, &mut found, some) {
                Err(_) if found.len() > before => Ok(()),
                result => result,
            })?;
        }
    }
    Ok(found)
}

/// The result of [`ask_about_groups`] for one group.
pub(super) fn sole_group<T>(mut found: BTreeMap<String, T>) -> T {
    found.pop_first().expect("each group has a result").1
}

/// Repeats `ask` until `found` has all `ids`, or one has failed.
fn complete<T>(
    found: &mut BTreeMap<String, T>,
    ids: &[&str],
    mut ask: impl FnMut(&[&str]) -> Result<ByKey<T>, ClientError>,
) -> Result<(), ClientError> {
    loop {
        let missing = Vec::from_iter(ids.iter().copied().filter(|it| !found.contains_key(*it)));
        let Some(first) = missing.first() else { return Ok(()) };
        let mut results = ask(&missing)?;
        if missing.iter().all(|id| !results.contains_key(*id)) {
            return Err(ClientError::refused(format!("group {first}"), -1, None));
        }
        for (id, result) in missing.iter().filter_map(|id| results.remove_entry(*id)) {
            found.insert(id, result?);
        }
    }
}

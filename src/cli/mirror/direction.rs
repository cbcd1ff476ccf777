//! Tells which of two sites has switched last, without their clocks.
//!
//! After a reverse and a failover, the source has a switched copy of the target's topic. A recopy in
//! the wrong direction would delete the site that has had the clients since.
//!
//! | evidence | the last switch was at |
//! |---|---|
//! | the source's topic was created after the target copied it | the source |
//! | both have a count in `mirror.switches` | the site with the higher count |
//! | none, as after a cancelled reverse | either site, so nothing is deleted |

use core::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use super::mirrored::{self, ChangeMode, names, set};
use super::plan::refuse_any;
use super::source::{MirrorSides, at_source};
use crate::cli::CliError;
use crate::client::{ClientError, Cluster};
use crate::config::TopicMirror;
use crate::insight::mirrors::{MirrorStatus, MirroredTopic};
use crate::protocol::ErrorCode;

const GIVE_UP: &str = "To give up its records instead, first run `millstream configs delete --topic \
    TOPIC mirror.name` there";

/// Compares the switch of `theirs`, a copy of `ours`, with the switch of `ours`. `Equal` if unknown.
fn order_of(theirs: &MirroredTopic, ours: &MirroredTopic) -> Ordering {
    if ours.mirror.source_topic.to_string() != theirs.id {
        return Ordering::Greater;
    }
    let counts = theirs.mirror.switches.zip(ours.mirror.switches);
    counts.map_or(Ordering::Equal, |(theirs, ours)| theirs.cmp(&ours))
}

/// Refuses a source that has switched last. Returns the topics for which that is unknown.
pub(super) fn check(
    source: &mut Cluster,
    forward: &MirrorStatus,
) -> Result<BTreeSet<String>, CliError> {
    let switched = forward.topics.iter().filter(|it| it.is_switched());
    let switched = BTreeMap::from_iter(switched.map(|it| (&it.id, it)));
    let order = |theirs: &MirroredTopic| {
        let ours = switched.get(&theirs.mirror.source_topic.to_string())?;
        theirs.is_switched().then(|| order_of(theirs, ours))
    };
    let mut unknown = BTreeSet::new();
    for back in source.through_failover(MirrorStatus::read_all).map_err(at_source)? {
        let remedy = format!(
            "if the clients have moved there, run `millstream mirror reverse {}` there. {GIVE_UP}",
            back.name()
        );
        let newer = names(&back, |it| order(it) == Some(Ordering::Greater));
        refuse_any("the source has switched later than this cluster", newer, &remedy)?;
        unknown.extend(names(&back, |it| order(it) == Some(Ordering::Equal)));
    }
    Ok(unknown)
}

/// Refuses to delete the source's topics whose order is `unknown`.
pub(super) fn refuse_deletion(
    unknown: &BTreeSet<String>,
    diverged: &BTreeSet<String>,
) -> Result<(), CliError> {
    refuse_any(
        "both clusters have switched, and the source may have had the clients last",
        unknown.intersection(diverged),
        &format!("if so, run the reverse there. {GIVE_UP}"),
    )
}

/// Stores that the source becomes the copy of `topics`, which are switched in `forward`.
pub(super) fn count_switch(
    sides: &mut MirrorSides,
    forward: &MirrorStatus,
    topics: &BTreeSet<String>,
) -> Result<(), CliError> {
    let counts =
        forward.topics.iter().map(|it| (it.name.as_str(), it.mirror.switches.unwrap_or(0)));
    let counts = BTreeMap::from_iter(counts);
    let store = |cluster: &mut Cluster, more: u32| -> Result<(), ClientError> {
        let count =
            |topic: &str| vec![set(TopicMirror::SWITCHES, counts[topic].saturating_add(more))];
        match mirrored::alter_topics(cluster, topics, ChangeMode::Apply, count) {
            // An earlier release stores no count. The order is then unknown, so an older count must go.
            Err(error) if error.code() == Some(ErrorCode::InvalidConfig) => {
                let removal = |_: &str| vec![(TopicMirror::SWITCHES.to_owned(), None)];
                mirrored::alter_topics(cluster, topics, ChangeMode::Apply, removal)
            }
            result => result,
        }
    };
    store(&mut sides.target, 0)?;
    store(&mut sides.source, 1).map_err(at_source)
}

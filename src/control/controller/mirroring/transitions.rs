//! Checks a client's changes of the settings `mirror.*`.

use super::{NO_DELETION, Settings, stored_mirror};
use crate::config::MirrorState::{self, Copying, Draining, Paused, Switched, Switching};
use crate::config::{
    Operation, StoredMirror, TopicMirror, broker_setting, can_be_mirrored, check_mirror,
    check_mirror_value, is_mirror_setting, mirror_setting, split_mirror_setting, unrepeated_secret,
};
use crate::controller::{Alteration, Policy, SettingChange, own_settings};
use crate::metadata::{Image, MILLSTREAM_REPLICATION, MIRRORING_LEVEL, resource_type};
use crate::types::Uuid;

/// Each shard keeps patterns and connections for every mirror.
const MIRRORS_MAX: usize = 64;

fn is_secret(setting: &str) -> bool {
    broker_setting(setting).is_some_and(|it| it.is_sensitive())
}

/// Tools write back the settings that they have described, also to another topic. This removes the
/// `mirror.*` that they carry along, which ask for no change and so need no permission.
pub fn drop_repeated_marks(image: &Image, alteration: &mut Alteration) {
    let Alteration { resource_type: kind, resource, changes, replaces, .. } = alteration;
    let stored = match *kind {
        resource_type::TOPIC => image.topic_named(resource).map(|it| &it.settings),
        // A single broker's description has the cluster-wide settings too.
        resource_type::BROKER => image.settings(resource_type::BROKER, ""),
        _ => None,
    };
    let Some(stored) = stored else { return };
    let says_switched = |it: &SettingChange| {
        it.name == TopicMirror::STATE && it.value.as_deref() == Some(Switched.name())
    };
    let is_of_switched = *kind == resource_type::TOPIC
        && !TopicMirror::is_mirrored(stored)
        && changes.iter().any(says_switched);
    let is_as_described = |it: &SettingChange| match is_secret(&it.name) {
        true => it.value.as_ref().is_none_or(String::is_empty),
        false => it.value.as_ref() == stored.get(&it.name),
    };
    changes.retain(|it| {
        let sets_mark = is_mirror_setting(&it.name) && it.operation == Some(Operation::Set);
        !(sets_mark && (is_of_switched || *replaces && is_as_described(it)))
    });
}

/// Drops the marks that a client has copied from a switched topic, and refuses all others.
pub(in crate::controller) fn review_new_topic(settings: &mut Settings) -> Result<(), String> {
    if settings.get(TopicMirror::STATE).is_some_and(|it| it == Switched.name()) {
        settings.retain(|name, _| !is_mirror_setting(name));
    }
    match settings.keys().find(|it| is_mirror_setting(it)) {
        Some(name) => Err(format!(
            "{name:.100}: only a mirror creates mirrored topics: leave out the settings mirror.*, or \
             use `millstream mirror create`"
        )),
        None => Ok(()),
    }
}

/// Checks the `mirror.*` that result from an alteration, and adds its implied changes to `after`.
pub(in crate::controller) fn review(
    image: &Image,
    policy: &Policy<'_>,
    alteration: &Alteration,
    (before, after): (&Settings, &mut Settings),
) -> Result<(), String> {
    let names_any = alteration.changes.iter().any(|it| is_mirror_setting(&it.name));
    match alteration.resource_type {
        resource_type::BROKER if !alteration.resource.is_empty() => match new_values(before, after)
            .next()
        {
            Some(_) => {
                Err("the settings mirror.* belong to the whole cluster: name no broker".to_owned())
            }
            None => Ok(()),
        },
        resource_type::BROKER | resource_type::TOPIC if alteration.replaces => {
            if names_any {
                return Err("AlterConfigs cannot change the settings mirror.*: use `millstream \
                            mirror`, or IncrementalAlterConfigs"
                    .to_owned());
            }
            let kept = before.iter().filter(|(name, _)| is_mirror_setting(name));
            after.extend(kept.map(|(name, value)| (name.clone(), value.clone())));
            Ok(())
        }
        resource_type::BROKER if names_any => {
            review_mirrors(image, policy, alteration, (before, after))
        }
        resource_type::TOPIC if names_any => {
            review_topic(image, policy, &alteration.resource, (before, after))
        }
        _ => Ok(()),
    }
}

fn new_values<'a>(
    before: &'a Settings,
    after: &'a Settings,
) -> impl Iterator<Item = (&'a String, &'a String)> {
    after.iter().filter(|(name, value)| is_mirror_setting(name) && before.get(*name) != Some(value))
}

fn mirror_of(setting: &str) -> Option<&str> {
    split_mirror_setting(setting).map(|(name, _)| name)
}

fn review_mirrors(
    image: &Image,
    policy: &Policy<'_>,
    alteration: &Alteration,
    (before, after): (&Settings, &mut Settings),
) -> Result<(), String> {
    for StoredMirror { name, .. } in StoredMirror::all(before) {
        if StoredMirror::named(after, name).is_none() {
            check_deletion(image, name)?;
            after.retain(|setting, _| mirror_of(setting) != Some(name));
        }
    }
    if StoredMirror::all(after).count() > MIRRORS_MAX {
        return Err(format!("a cluster can have at most {MIRRORS_MAX} mirrors"));
    }
    for (setting, value) in new_values(before, after) {
        let (name, key) = split_mirror_setting(setting).ok_or(
            "expected mirror.NAME.KEY, with a NAME of 1 to 64 letters, digits, '_' and '-'",
        )?;
        check_mirror_value(key, value).map_err(|it| mirror_setting(name, &it))?;
        if StoredMirror::named(after, name).is_none() {
            return Err(format!(
                "there is no mirror {name}: a new one needs mirror.{name}.bootstrap.servers"
            ));
        }
    }
    let is_altered = |mirror: &StoredMirror<'_>| {
        alteration.changes.iter().any(|it| mirror_of(&it.name) == Some(mirror.name))
    };
    for mirror in StoredMirror::all(after).filter(is_altered) {
        if mirror.cluster_id() == image.cluster_id.as_str() {
            return Err(format!(
                "the source has this cluster's own id, {}: a cluster cannot mirror itself",
                image.cluster_id
            ));
        }
        check_mirror(mirror)?;
        match StoredMirror::named(before, mirror.name) {
            Some(earlier) => check_secrets(alteration, [earlier, mirror])?,
            None => {
                let setting = mirror_setting(mirror.name, StoredMirror::BOOTSTRAP);
                own_settings::check_nodes(
                    image,
                    policy,
                    &setting,
                    (MILLSTREAM_REPLICATION, MIRRORING_LEVEL),
                )?;
            }
        }
    }
    Ok(())
}

fn check_deletion(image: &Image, mirror: &str) -> Result<(), String> {
    let is_copy = |it: &Settings| TopicMirror::is_mirrored(it) && it[TopicMirror::NAME] == mirror;
    match image.topics().filter(|it| is_copy(&it.settings)).count() {
        0 => Ok(()),
        count => Err(format!(
            "mirror {mirror} cannot be deleted while {count} topic(s) are still mirrored: switch them \
             with `millstream mirror promote` or `failover`"
        )),
    }
}

fn check_secrets(alteration: &Alteration, versions: [StoredMirror<'_>; 2]) -> Result<(), String> {
    let name = versions[1].name;
    let is_set = |key: &str| {
        let mut set = alteration.changes.iter().filter(|it| it.operation == Some(Operation::Set));
        set.any(|it| split_mirror_setting(&it.name) == Some((name, key)))
    };
    match unrepeated_secret(versions, is_set) {
        Some((changed, secret)) => Err(format!(
            "a change of {changed} needs the secrets again: set or delete {secret} in the same \
             request, as `millstream mirror resume {name} --source-config FILE` does"
        )),
        None => Ok(()),
    }
}

fn review_topic(
    image: &Image,
    policy: &Policy<'_>,
    topic: &str,
    (before, after): (&Settings, &mut Settings),
) -> Result<(), String> {
    new_values(before, after).try_for_each(|(name, value)| check_mark(name, value))?;
    let from = TopicMirror::state_of(before);
    let to = TopicMirror::state_of(after).filter(|_| after.contains_key(TopicMirror::STATE));
    match (from, to) {
        (None | Some(Switched | Draining), None) if new_values(before, after).next().is_none() => {
            after.retain(|name, _| !is_mirror_setting(name));
        }
        // The command has repeated its request, and the switch has ended meanwhile.
        (Some(Switched), Some(Switching)) => {
            after.insert(TopicMirror::STATE.to_owned(), Switched.name().to_owned());
            check_same_copy(before, after)?;
        }
        (None | Some(Switched), Some(Draining))
        | (Some(Draining), Some(Draining | Paused | Copying)) => {
            let name = &after[TopicMirror::NAME];
            stored_mirror(image, name).ok_or_else(|| format!("there is no mirror {name:.100}"))?;
            if !can_be_mirrored(topic) {
                return Err(format!("{topic} is internal, and cannot be mirrored"));
            }
        }
        (Some(Draining | Switched), Some(Switched)) => {}
        // A reverse ends here, and the other site may have replaced its copy since it began. The leaders
        // check the records of a copy that starts, so another id cannot join two different logs.
        (Some(Paused), Some(Copying)) if after.contains_key(TopicMirror::SOURCE_TOPIC) => {
            let mut expected = before.clone();
            let id = TopicMirror::SOURCE_TOPIC;
            expected.insert(id.to_owned(), after[id].clone());
            check_same_copy(&expected, after)?;
        }
        (Some(Copying | Paused), Some(Copying | Paused | Switching))
        | (Some(Switching), Some(Switching)) => {
            check_same_copy(before, after)?;
        }
        _ => return Err(refused_transition(topic, from, to)),
    }
    // Until the reverse has finished, either site may be the next to take the clients.
    if to == Some(Draining) {
        after.remove(TopicMirror::SWITCHES);
        // The next records may come from another source.
        after.remove(TopicMirror::SCHEMAS_TOPIC);
    }
    if matches!(to, Some(Copying | Paused)) {
        TopicMirror::remove(after, &[TopicMirror::COPY_ENDS]);
    }
    if !after.contains_key(TopicMirror::STOPPED) {
        TopicMirror::remove(after, &[TopicMirror::STOPPED]);
    }
    let is_recopy =
        |(name, value): (&String, &String)| name == TopicMirror::RECOPY && value == "true";
    let wants_recopy = new_values(before, after).any(is_recopy);
    match (wants_recopy, matches!(to, Some(Switching | Switched))) {
        (true, true) => {
            Err(format!("topic {topic} cannot be copied again once its switch has begun"))
        }
        (true, false) if !policy.settings.topic_creation.deletion => Err(NO_DELETION.to_owned()),
        (false, true) => {
            after.remove(TopicMirror::RECOPY);
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Checks a new value by itself.
fn check_mark(name: &str, value: &str) -> Result<(), String> {
    let problem = match TopicMirror::base_name(name) {
        TopicMirror::STATE => value.parse::<MirrorState>().err(),
        TopicMirror::SOURCE_TOPIC if value.parse::<Uuid>().is_err() => Some("expected a topic id"),
        TopicMirror::SINCE if !value.parse::<i64>().is_ok_and(|it| it >= 0) => {
            Some("expected milliseconds since 1970")
        }
        TopicMirror::SWITCHES if value.parse::<u32>().is_err() => Some("expected a count"),
        TopicMirror::RECOPY if !matches!(value, "true" | "false") => Some("expected true or false"),
        TopicMirror::STOPPED
        | TopicMirror::RESET
        | TopicMirror::COPY_ENDS
        | TopicMirror::SCHEMAS_TOPIC
        | TopicMirror::FIRST_PRODUCER => Some("only brokers set this"),
        _ => None,
    };
    problem.map_or(Ok(()), |problem| Err(format!("{name:.100}: {problem}")))
}

/// Refuses a change of the marks that the checks of a copy and its switch depend on.
fn check_same_copy(before: &Settings, after: &Settings) -> Result<(), String> {
    let is_fixed = |name: &&String| match TopicMirror::base_name(name) {
        TopicMirror::STATE | TopicMirror::RECOPY | TopicMirror::SWITCHES => false,
        TopicMirror::STOPPED => after.contains_key(TopicMirror::STOPPED),
        other => is_mirror_setting(other),
    };
    let mut fixed = before.keys().chain(after.keys()).filter(is_fixed);
    match fixed.find(|it| before.get(*it) != after.get(*it)) {
        Some(name) => Err(format!("{name:.100} cannot be changed while the topic is mirrored")),
        None => Ok(()),
    }
}

fn refused_transition(topic: &str, from: Option<MirrorState>, to: Option<MirrorState>) -> String {
    let Some(from) = from else {
        return format!(
            "topic {topic} is not mirrored, and a mirror never adopts an existing topic"
        );
    };
    let remedy = match from {
        Copying | Paused => "use `millstream mirror promote` or `failover`",
        Switching => {
            "the brokers finish the switch once each partition has enough in-sync replicas"
        }
        Switched | Draining => "use `millstream mirror reverse`",
    };
    let to = to.map_or("an ordinary topic", MirrorState::name);
    format!("topic {topic} is {}, and cannot become {to}: {remedy}", from.name())
}

//! The dead letter topic has every record that its group has rejected or exhausted, at least once,
//! and no other record.

use core::str::FromStr;

use super::{Contents, delivered, settled};
use crate::client::FLEETING;
use crate::model::{Key, Model};
use crate::record::Record;
use crate::shares::{DEAD_LETTERS, RecordHistory, ShareVerdict};

fn header<T: FromStr>(letter: &Record<'_>, name: &str) -> Result<T, String> {
    let name = format!("__dlq.errors.{name}");
    let value = letter.headers.iter().find(|header| header.key == name.as_bytes());
    let text = value.and_then(|header| str::from_utf8(header.value?).ok());
    text.and_then(|text| text.parse().ok()).ok_or_else(|| format!("a letter has no valid {name}"))
}

/// Records a dead letter, and compares it with the record that it names.
pub(crate) fn observe(model: &mut Model, letter: &Record<'_>) -> Result<(), String> {
    let (name, topic): (String, String) = (header(letter, "group")?, header(letter, "topic")?);
    let (partition, offset): (i32, i64) = (header(letter, "partition")?, header(letter, "offset")?);
    let shares = &mut model.shares;
    shares.counts.dead_letters += 1;
    if topic == FLEETING {
        // A name does not tell the topic's incarnations apart.
        return Ok(());
    }
    let group =
        shares.groups.iter().position(|it| it.plan.name == name && it.plan.has_dead_letters);
    let group = group.ok_or_else(|| format!("a letter names the group {name}"))?;
    let source = shares.sources.iter().find(|(key, it)| *it.topic == topic && key.1 == partition);
    let (&key, source) = source.ok_or_else(|| format!("a letter names {topic}-{partition}"))?;
    let is_deleted = offset < source.log_start;
    shares.record(group, key, offset).has_dead_letter = true;
    let (name, copies) = (shares.name(group, key), shares.groups[group].plan.copies_records);
    let describe = |what| format!("the letter for offset {offset} of {name} {what}");
    let Some(known) = model.partitions.get(&key).and_then(|it| it.shown.get(&offset)) else {
        return Ok(());
    };
    // A record cannot be copied from a damaged segment, or once the log has dropped it.
    let may_lack_copy =
        is_deleted || delivered::is_removable(model, *known) || model.has_rotten_segments();
    match letter.value {
        None if !copies || may_lack_copy => Ok(()),
        Some(_) if copies && delivered::check_content(letter).map_err(describe)? == *known => {
            Ok(())
        }
        value => Err(describe(format!("has {:?} bytes of {known:?}", value.map(<[u8]>::len)))),
    }
}

/// The partitions of the dead letter topic that have unread letters, each with its position.
pub(crate) fn unread(model: &Model) -> impl Iterator<Item = (Key, i64)> {
    let shares = &model.shares;
    shares.sources.iter().filter(|(_, it)| &*it.topic == DEAD_LETTERS).filter_map(
        |(key, source)| {
            let position = shares.letters_read.get(key).copied().unwrap_or(0);
            (position < source.end()).then_some((*key, position))
        },
    )
}

pub(super) fn check_read(model: &Model) -> Result<(), String> {
    unread(model).next().map_or(Ok(()), |((_, partition), position)| {
        Err(format!("{DEAD_LETTERS}-{partition} cannot be read from offset {position}"))
    })
}

pub(crate) fn check(model: &Model, logs: &Contents) -> Result<(), String> {
    let groups = model.shares.groups.iter().enumerate();
    for (index, group) in groups.filter(|(_, group)| group.plan.has_dead_letters) {
        let fault = |key, offset, what, record: Option<&RecordHistory>| {
            Err(format!("offset {offset} of {} {what}: {record:?}", model.shares.name(index, key)))
        };
        let is_lasting =
            |key: &Key| model.shares.sources.get(key).is_some_and(|it| &*it.topic != FLEETING);
        for (key, offset) in settled::passed(model, logs, index) {
            let record = group.partitions[&key].records.get(&offset);
            let has_ended = |it: &RecordHistory| {
                it.has_dead_letter || it.attempts.contains(&ShareVerdict::Accept)
            };
            if is_lasting(&key) && !record.is_some_and(has_ended) {
                return fault(key, offset, "is not accepted, and has no letter", record);
            }
        }
        for (key, history) in group.partitions.iter().filter(|(key, _)| is_lasting(key)) {
            let kept = model.shares.sources[key].log_start..history.start();
            for (offset, record) in &history.records {
                let is_rejected = record.is_certainly(ShareVerdict::Reject);
                if is_rejected && kept.contains(offset) && !record.has_dead_letter {
                    return fault(*key, *offset, "is rejected, and has no letter", Some(record));
                }
                if record.has_dead_letter && !may_be_dead(model, index, (*key, *offset), record) {
                    return fault(*key, *offset, "has a letter without a cause", Some(record));
                }
            }
        }
    }
    Ok(())
}

/// An exhausted record may get its letter although the write of its state has failed. A later
/// leader then delivers it again, so it may also be accepted.
fn may_be_dead(model: &Model, group: usize, at: (Key, i64), record: &RecordHistory) -> bool {
    let may_be_rejected = record.attempts.contains(&ShareVerdict::Reject)
        && !record.is_certainly(ShareVerdict::Accept);
    may_be_rejected || settled::may_be_exhausted(model, group, at.0, at.1)
}

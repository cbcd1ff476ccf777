//! Queues a shard's changes for the controller, with one request in flight, and keeps the refusals.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::acl::{Acl, AclEffect};
use crate::config::{BrokerSettings, TopicMirror};
use crate::controller::{MirrorChange, MirrorRefusal};
use crate::metadata::Image;
use crate::types::{Instant, TopicPartition, Uuid};

/// The limit of one request, in metadata records. The controller decides it within one turn.
const RECORDS_MAX: usize = 4000;
/// Text of this size counts as a further record.
const RECORD_BYTES: usize = 256;
/// The records of a new topic other than its partitions and its copied settings.
const TOPIC_RECORDS: usize = 5;
/// Changes gather for this time after an answer, since each request makes a new image.
const GATHER: Duration = Duration::from_millis(10);
const RETRY: Duration = Duration::from_millis(250);
/// A refusal is reported for two rounds of its mirror and this time, unless the change succeeds.
const REFUSAL_MARGIN: Duration = Duration::from_secs(5);
const REPORTED_MAX: usize = 20;

/// A later change replaces a queued one with the same subject. The order is that of sending: a switch
/// waits for no creation, and ACLs precede their topics.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum ChangeSubject {
    ProducerIds(TopicPartition),
    Reset(TopicPartition),
    Stop(TopicPartition),
    Acls(Arc<str>),
    RevokedAcls(Arc<str>),
    Update(Uuid),
    Create(String),
}

impl ChangeSubject {
    fn of(change: &MirrorChange) -> Self {
        match change {
            MirrorChange::SkipProducerIds { id, .. } => Self::ProducerIds(*id),
            MirrorChange::Reset { id, .. } => Self::Reset(*id),
            MirrorChange::Stop { id, .. } => Self::Stop(*id),
            MirrorChange::Acls { mirror, .. } => Self::Acls(Arc::clone(mirror)),
            MirrorChange::RevokedAcls { mirror, .. } => Self::RevokedAcls(Arc::clone(mirror)),
            MirrorChange::Update { topic, .. } => Self::Update(*topic),
            MirrorChange::Create { topic, .. } => Self::Create(topic.clone()),
        }
    }
}

#[derive(Debug)]
struct RefusedChange {
    mirror: Arc<str>,
    text: String,
    until: Instant,
}

#[derive(Debug, Default)]
pub struct ChangeOutbox {
    queued: BTreeMap<ChangeSubject, MirrorChange>,
    in_flight: Vec<MirrorChange>,
    not_before: Option<Instant>,
    refused: BTreeMap<ChangeSubject, RefusedChange>,
    /// The reason why the last request has not reached the controller.
    failure: Option<String>,
}

impl ChangeOutbox {
    pub fn push(&mut self, mut change: MirrorChange, image: &Image) {
        let subject = ChangeSubject::of(&change);
        if let MirrorChange::Acls { acls, .. } = &mut change {
            if let Some(MirrorChange::Acls { acls: earlier, .. }) = self.queued.remove(&subject) {
                acls.splice(..0, earlier);
            }
            *acls = next_acls(acls, image);
        }
        self.queued.insert(subject, change);
    }

    /// When [`Self::begin_request`] is due.
    pub fn deadline(&self) -> Option<Instant> {
        let is_ready = self.in_flight.is_empty() && !self.queued.is_empty();
        is_ready.then(|| self.not_before.unwrap_or(Instant::new(0)))
    }

    /// Takes the changes of the next request. [`Self::decided`] or [`Self::failed`] must follow.
    pub fn begin_request(&mut self) -> &[MirrorChange] {
        let mut records = 0;
        while let Some(next) = self.queued.first_entry() {
            records += records_of(next.get());
            if records > RECORDS_MAX && !self.in_flight.is_empty() {
                break;
            }
            self.in_flight.push(next.remove());
        }
        &self.in_flight
    }

    /// Queues the request's changes again, except those that later ones have replaced.
    pub fn failed(&mut self, now: Instant, reason: String, image: &Image) {
        (self.not_before, self.failure) = (Some(now.after(RETRY)), Some(reason));
        for change in std::mem::take(&mut self.in_flight) {
            if let Some(later) = self.queued.insert(ChangeSubject::of(&change), change) {
                self.push(later, image);
            }
        }
    }

    /// Returns a warning about the first refusal that is new.
    pub fn decided(
        &mut self,
        now: Instant,
        refusals: Vec<MirrorRefusal>,
        (image, settings): (&Image, &BrokerSettings),
    ) -> Option<String> {
        (self.not_before, self.failure) = (Some(now.after(GATHER)), None);
        self.refused.retain(|_, it| it.until > now);
        let (mut reasons, mut warning) = (BTreeMap::new(), None);
        reasons.extend(refusals.into_iter().rev());
        for (index, change) in std::mem::take(&mut self.in_flight).iter().enumerate() {
            let subject = ChangeSubject::of(change);
            // A repetition that came meanwhile could undo an operator's reaction to the change.
            if self.queued.get(&subject) == Some(change) {
                self.queued.remove(&subject);
            }
            let earlier = self.refused.remove(&subject);
            let Some(reason) = reasons.get(&index) else { continue };
            let Some((mirror, action)) = purpose(change, image) else { continue };
            let Some(mirror) = settings.mirrors.get(mirror) else { continue };
            let text = format!("cannot {action}: {reason}");
            if warning.is_none() && earlier.is_none_or(|it| it.text != text) {
                warning = Some(format!("mirror {}: {text}", mirror.name));
            }
            let until = now.after(2 * mirror.topics_interval + REFUSAL_MARGIN);
            self.refused
                .insert(subject, RefusedChange { mirror: Arc::clone(&mirror.name), text, until });
        }
        warning
    }

    pub fn problems(&self, now: Instant, mirror: &str) -> Vec<String> {
        let mut refused =
            self.refused.values().filter(|it| *it.mirror == *mirror && it.until > now);
        let mut all = Vec::from_iter(refused.by_ref().take(REPORTED_MAX).map(|it| it.text.clone()));
        if let more @ 1.. = refused.count() {
            all.push(format!("the controller has refused {more} further change(s)"));
        }
        all.extend(self.failure.iter().map(|it| format!("changes wait for the controller: {it}")));
        all
    }
}

/// The missing ACLs that fit one request, denials first. No grant is thus sent without all missing
/// denials. The mirror's next round brings the others again.
fn next_acls(wanted: &[Acl], image: &Image) -> Vec<Acl> {
    let (mut seen, mut records) = (BTreeSet::new(), 0);
    let of_effect = |effect| wanted.iter().filter(move |it| it.effect == effect);
    let ordered = [AclEffect::Deny, AclEffect::Allow].into_iter().flat_map(of_effect);
    let missing = ordered.filter(|it| image.carried.acls().id_of(it).is_none() && seen.insert(*it));
    let fitting = missing.take_while(|it| {
        records += records_of_acl(it);
        records <= RECORDS_MAX
    });
    fitting.cloned().collect()
}

fn records_of_acl(acl: &Acl) -> usize {
    1 + (acl.name.len() + acl.principal.len() + acl.host.len()) / RECORD_BYTES
}

fn records_of(change: &MirrorChange) -> usize {
    match change {
        MirrorChange::Create { partitions, settings, .. }
        | MirrorChange::Update { partitions, settings, .. } => {
            let of_settings = settings.values().map(|it| 1 + it.len() / RECORD_BYTES);
            TOPIC_RECORDS + partitions.unsigned_abs() as usize + of_settings.sum::<usize>()
        }
        MirrorChange::Stop { .. } | MirrorChange::SkipProducerIds { .. } => 1,
        // The last reset of a topic changes its state, its time and its list of ends.
        MirrorChange::Reset { .. } => 3,
        MirrorChange::Acls { acls, .. } => acls.iter().map(records_of_acl).sum(),
        MirrorChange::RevokedAcls { acls, .. } => acls.iter().map(records_of_acl).sum(),
    }
}

/// The mirror of a change, and the change in words.
fn purpose<'a>(change: &'a MirrorChange, image: &'a Image) -> Option<(&'a str, String)> {
    let (verb, topic) = match change {
        MirrorChange::Create { mirror, topic, .. } => {
            return Some((&**mirror, format!("create topic {topic:.255}")));
        }
        MirrorChange::Acls { mirror, .. } => return Some((&**mirror, "copy all ACLs".to_owned())),
        MirrorChange::RevokedAcls { mirror, .. } => {
            return Some((&**mirror, "revoke ACLs".to_owned()));
        }
        MirrorChange::Update { topic, .. } => ("update", image.topic(*topic)?),
        MirrorChange::Stop { id, .. } => ("stop a partition of", image.topic(id.topic)?),
        MirrorChange::Reset { id, .. } | MirrorChange::SkipProducerIds { id, .. } => {
            ("switch", image.topic(id.topic)?)
        }
    };
    Some((topic.settings.get(TopicMirror::NAME)?.as_str(), format!("{verb} topic {}", topic.name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::{AclOperation, AclPattern, AclResource};
    use crate::config::{Machine, Sources};
    use crate::types::Timestamp;

    const NOW: Instant = Instant::new(0);

    fn surroundings() -> (Image, BrokerSettings) {
        let machine = Machine { memory_bytes: 1 << 30, cores: 2 };
        let sources = Sources { file: None, overrides: &[], machine, strict: true };
        let mirror = [("mirror.m.bootstrap.servers".to_owned(), "a:1".to_owned())].into();
        let settings = BrokerSettings::resolve(&sources).unwrap().settings;
        (Image::new(Uuid::ZERO), settings.altered(&mirror, &BTreeMap::new()).unwrap())
    }

    fn creation(number: usize) -> MirrorChange {
        MirrorChange::Create {
            mirror: "m".into(),
            topic: format!("t{number}"),
            source_topic: Uuid::ZERO,
            partitions: 3,
            replicas: 1,
            settings: BTreeMap::new(),
            since: Timestamp::new(0),
            replaces: None,
        }
    }

    #[test]
    fn repeated_changes_leave_once_in_bounded_requests() {
        let ((image, settings), mut outbox) = (surroundings(), ChangeOutbox::default());
        (0..20_000).for_each(|it| outbox.push(creation(it % 10_000), &image));
        outbox.begin_request();
        assert_eq!(outbox.deadline(), None);
        outbox.failed(NOW, "closed".to_owned(), &image);
        assert_eq!(outbox.problems(NOW, "m").len(), 1);
        let mut sizes = Vec::new();
        while outbox.deadline().is_some() {
            sizes.push(outbox.begin_request().len());
            outbox.decided(NOW, Vec::new(), (&image, &settings));
        }
        assert_eq!((sizes, outbox.problems(NOW, "m").len()), (vec![500; 20], 0));
    }

    #[test]
    fn a_refusal_is_logged_once_and_reported_until_it_ends() {
        let ((image, settings), mut outbox) = (surroundings(), ChangeOutbox::default());
        for (refusals, warns) in [(1, true), (1, false), (0, false)] {
            outbox.push(creation(0), &image);
            outbox.begin_request();
            let warning =
                outbox.decided(NOW, vec![(0, "no".to_owned()); refusals], (&image, &settings));
            assert_eq!(warning.is_some(), warns);
            assert_eq!(outbox.problems(NOW, "m"), vec!["cannot create topic t0: no"; refusals]);
            assert!(outbox.problems(NOW.after(Duration::from_secs(70)), "m").is_empty());
        }
    }

    #[test]
    fn no_grant_overtakes_a_denial() {
        let (image, mut outbox) = (Image::new(Uuid::ZERO), ChangeOutbox::default());
        let change = |effect| {
            let acls = (0..RECORDS_MAX).map(|number| Acl {
                resource: AclResource::Topic,
                pattern: AclPattern::Literal,
                name: number.to_string(),
                principal: "User:a".to_owned(),
                host: "*".to_owned(),
                operation: AclOperation::Read,
                effect,
            });
            MirrorChange::Acls { mirror: "m".into(), acls: acls.collect() }
        };
        outbox.push(change(AclEffect::Deny), &image);
        outbox.begin_request();
        outbox.push(change(AclEffect::Allow), &image);
        outbox.failed(NOW, "closed".to_owned(), &image);
        assert!(outbox.begin_request() == [change(AclEffect::Deny)]);
    }
}

//! Hosts the machines that decide whether this cluster owns its prefix.

use std::collections::VecDeque;

use super::backups::has_or_had;
use super::{Recipient, TieringHost};
use crate::config::{BucketLocation, TierMode, asks_for_tiering};
use crate::controller::BucketSwap;
use crate::metadata::{
    BUCKET_DEACTIVATED, BUCKET_FULL, BUCKET_MATCHED, BUCKET_OWNER, BUCKET_PLACE, BUCKET_REPLACED,
    FORMAT_11_LEVEL, Image, MILLSTREAM_REPLICATION, NO_LEADER,
};
use crate::record::crc32c;
use crate::tier::{
    BrokerPlace, BucketError, BucketResult, KeeperStep, OwnerDoubt, OwnerFacts, OwnerKeeper,
    OwnerStamps, OwnerWatch,
};
use crate::trace::Event;
use crate::types::{Instant, NodeId, ShardId, Uuid};

/// The count in [`BUCKET_MATCHED`] after a broker's last shard.
const ALL_SHARDS: &str = "all";
/// The value of [`BUCKET_FULL`] by which a broker at an unknown place asks the others not to rest.
const AWAITS_RENEWAL: &str = "waiting";
const UNRENEWED: &str = "uploads wait, because the cluster has not renewed its ownership of the \
    bucket since this broker started: check that the bucket takes writes, and that the active \
    controller runs this release";

#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// `None` until the cluster uses the bucket, and in a read-only copy.
    watch: Option<OwnerWatch>,
    /// Only the first shard has one.
    keeper: Option<OwnerKeeper>,
    /// These five repeat the image: see [`OwnerFacts`].
    stamps: Option<OwnerStamps>,
    has_earlier_brokers: bool,
    logs_match: bool,
    has_full_broker: bool,
    is_elsewhere: bool,
    /// Set if the metadata says that this incarnation is replaced.
    was_replaced: bool,
    /// Set while leaders may have skipped work for lack of a permission.
    has_held_leaders: bool,
    /// The doubt that needs an operator, with its remedy.
    pub(super) obstacle: Option<String>,
    /// Requests for the shard to pass to the controller.
    pub(super) swaps: VecDeque<BucketSwap>,
}

impl Ownership {
    pub(super) fn deadline(&self) -> Option<Instant> {
        let keeper = self.keeper.as_ref().and_then(OwnerKeeper::deadline);
        self.watch.as_ref()?.deadline().into_iter().chain(keeper).min()
    }

    pub(super) fn uses_bucket(&self) -> bool {
        self.watch.is_some()
    }

    pub(super) fn has_looked(&self) -> bool {
        self.watch.as_ref().is_none_or(OwnerWatch::has_looked)
    }

    pub(super) fn has_no_other_owner(&self) -> bool {
        self.watch.as_ref().is_some_and(OwnerWatch::has_no_other_owner)
    }

    /// See [`OwnerWatch::is_foreign`].
    pub(super) fn is_prefix_foreign(&self) -> Option<bool> {
        self.watch.as_ref()?.is_foreign()
    }

    fn is_replaced(&self) -> bool {
        self.watch.as_ref().and_then(OwnerWatch::doubt) == Some(&OwnerDoubt::Replaced)
    }

    /// See [`OwnerWatch::is_outrun`].
    pub(super) fn is_outrun(&self) -> bool {
        self.watch.as_ref().is_some_and(OwnerWatch::is_outrun)
    }

    /// 0 while a broker of format 10 keeps the cluster from having a stamp.
    pub(super) fn incarnation(&self) -> u64 {
        self.stamps.map_or(0, |it| it.current.incarnation())
    }

    /// See [`TierFacts::was_turned_off`](crate::tier::TierFacts::was_turned_off).
    pub(super) fn has_turned_off(&self, image: &Image, topic: Uuid) -> bool {
        let stored = image.bucket_setting(&format!("{BUCKET_DEACTIVATED}{topic}"));
        let Some((ended, stamps)) = stored.and_then(|it| it.split_once(' ')) else { return false };
        ended.parse::<u64>().is_ok_and(|ended| ended < image.activation(topic))
            && OwnerStamps::parse(stamps)
                .is_some_and(|it| it.current.incarnation() == self.incarnation())
            && self.is_prefix_foreign() != Some(true)
    }

    /// Whether the cluster has ever owned a prefix.
    pub(super) fn has_claimed(&self) -> bool {
        self.stamps.is_some_and(|it| it.previous.is_some())
    }
}

/// Begins the value of [`BUCKET_MATCHED`]. Otherwise a broker with a mistyped prefix would claim it on
/// the evidence that the others have found in the right one.
fn place_of(location: &BucketLocation) -> String {
    let place = match location {
        BucketLocation::Directory(path) => path.trim_end_matches('/').to_owned(),
        BucketLocation::Cloud(it) => format!("{}/{}", it.bucket, it.prefix),
    };
    format!("{:08x} ", crc32c(place.as_bytes()))
}

fn fullness(image: &Image, broker: NodeId) -> &str {
    image.bucket_setting(&format!("{BUCKET_FULL}{broker}")).unwrap_or("false")
}

/// Whether a running broker has a full disk, and none asks for a renewal.
fn has_full_broker(image: &Image) -> bool {
    let running = || image.brokers.values().filter(|broker| !broker.is_fenced);
    let has = |value| running().any(|broker| fullness(image, broker.id) == value);
    has("true") && !has(AWAITS_RENEWAL)
}

/// See [`OwnerFacts::is_elsewhere`].
fn is_elsewhere(image: &Image, node: NodeId, place: Option<BrokerPlace>) -> bool {
    let stored = image.bucket_setting(&format!("{BUCKET_PLACE}{node}"));
    let places = place.zip(stored.and_then(BrokerPlace::parse));
    image.bucket_settings(BUCKET_PLACE).next().is_some()
        && !places.is_some_and(|(place, stored)| place.continues(stored))
}

fn logs_match(image: &Image, location: &BucketLocation) -> bool {
    let all = place_of(location) + ALL_SHARDS;
    let has_matched = |id| image.bucket_setting(&format!("{BUCKET_MATCHED}{id}")) == Some(&all);
    let tiered = image.topics().filter(|it| asks_for_tiering(&it.settings));
    image.brokers.values().all(|it| it.is_fenced || has_matched(it.id))
        && tiered.flat_map(|it| &it.partitions).all(|it| it.leader != NO_LEADER)
}

impl TieringHost<'_> {
    fn owner_facts(&self) -> OwnerFacts {
        let Ownership { stamps, has_earlier_brokers, logs_match, .. } = self.tiering.ownership;
        OwnerFacts {
            now: self.now,
            keys: self.keys(),
            interval: self.settings.interval,
            stamps,
            is_upgrading: stamps.is_none()
                && (has_earlier_brokers || self.has_earlier_controller()),
            has_session: self.view.is_running()
                && self.service.store().has_session(self.now.instant)
                && !self.tiering.trust.is_replaced(),
            logs_match,
            lag_max: self
                .view
                .settings
                .cluster
                .as_ref()
                .map(|it| it.session_timeout)
                .unwrap_or_default(),
            rests: self.tiering.ownership.has_full_broker
                && self.tiering.ownership.watch.as_ref().is_some_and(OwnerWatch::is_renewed),
            is_elsewhere: self.tiering.ownership.is_elsewhere,
        }
    }

    /// Such a controller ignores the requests for a stamp.
    fn has_earlier_controller(&self) -> bool {
        let active = self.view.cluster.controller.as_ref();
        active.and_then(|(id, _)| self.view.image.controllers.get(id)).is_some_and(|it| {
            it.features.get(MILLSTREAM_REPLICATION).is_none_or(|range| range.1 < FORMAT_11_LEVEL)
        })
    }

    /// See [`OwnerWatch::is_owner`].
    pub(super) fn is_owner(&self) -> bool {
        self.tiering.ownership.watch.as_ref().is_some_and(|it| it.is_owner(&self.owner_facts()))
    }

    /// See [`OwnerWatch::may_change`].
    pub(super) fn may_change_bucket(&self) -> bool {
        self.tiering.ownership.watch.as_ref().is_some_and(|it| it.may_change(&self.owner_facts()))
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.view.image.bucket_source().is_some()
    }

    /// Takes a new image, in which these topics have changed.
    pub(super) fn review_ownership(&mut self, changed: &[Uuid]) {
        let (image, topics) = (&self.view.image, &self.view.topics);
        let is_broker = image.brokers.contains_key(&self.view.identity.node);
        if !self.view.is_running() || !is_broker || self.is_read_only() {
            return;
        }
        let own = &mut self.tiering.ownership;
        own.stamps = image.bucket_setting(BUCKET_OWNER).and_then(OwnerStamps::parse);
        own.has_earlier_brokers = !image.bucket_has_format_11();
        own.logs_match = own.stamps.is_some()
            && !own.has_claimed()
            && logs_match(image, &self.settings.location);
        own.has_full_broker = own.keeper.is_some() && has_full_broker(image);
        own.is_elsewhere = own.has_claimed()
            && is_elsewhere(image, self.view.identity.node, self.view.identity.place);
        let was_replaced =
            image.bucket_setting(BUCKET_REPLACED) == Some(&own.incarnation().to_string());
        let is_news = core::mem::replace(&mut own.was_replaced, was_replaced) != was_replaced;
        let is_tiered = |id: &Uuid| topics.by_id(*id).is_some_and(|it| it.tiering != TierMode::Off);
        if own.watch.is_none() && (own.stamps.is_some() || changed.iter().any(is_tiered)) {
            own.keeper = (self.view.shard == ShardId::FIRST)
                .then(|| OwnerKeeper::new(self.prng.fork(), self.now.instant));
            self.tiering.trust.look_at_fence();
            self.tiering.ownership.watch = Some(OwnerWatch::new(&self.owner_facts()));
        }
        self.run_ownership();
        if is_news {
            self.run_checks();
        }
    }

    /// Whether producers are refused. The stored verdict holds until this shard owns the bucket.
    pub(super) fn is_replaced(&self) -> bool {
        let (own, trust) = (&self.tiering.ownership, &self.tiering.trust);
        trust.is_replaced() || own.is_replaced() || (own.was_replaced && !self.is_owner())
    }

    /// Keeps the bucket's verdict in the metadata, for a start while the bucket is away.
    fn store_replacement(&mut self) {
        let (own, trust) = (&self.tiering.ownership, &self.tiering.trust);
        let value = match trust.is_replaced() || own.is_replaced() {
            true if !own.was_replaced && own.stamps.is_some() => own.incarnation().to_string(),
            false if own.was_replaced && self.is_owner() && trust.has_passed_fence() => {
                String::new()
            }
            _ => return,
        };
        self.swap(BUCKET_REPLACED.to_owned(), value);
    }

    pub(super) fn run_ownership(&mut self) {
        self.tiering.ownership.has_held_leaders |= !self.may_change_bucket();
        let (facts, own) = (self.owner_facts(), &mut self.tiering.ownership);
        let step = own.keeper.as_mut().and_then(|it| it.next(&facts));
        if let Some(op) = own.watch.as_mut().and_then(|it| it.next(&facts)) {
            self.ask_bucket(Recipient::OwnerWatch, op);
        }
        self.take_keeper_step(step);
        if self.may_change_bucket() && core::mem::take(&mut self.tiering.ownership.has_held_leaders)
        {
            self.wake_leaders();
        }
    }

    pub(super) fn watch_answered(&mut self, result: BucketResult) {
        self.tiering.ownership.has_held_leaders |= !self.may_change_bucket();
        let (facts, own) = (self.owner_facts(), &mut self.tiering.ownership);
        let watch = own.watch.as_mut().expect("it has asked");
        let (is_read, was_outrun) = (result.is_ok(), watch.is_outrun());
        watch.completed(result, &facts);
        let has_fallen_behind = watch.is_outrun() && !was_outrun;
        let founding = own.keeper.as_ref().filter(|_| !watch.is_owner(&facts));
        let stranded = watch.is_stranded(&facts).then_some(&OwnerDoubt::Elsewhere);
        let stored =
            (own.was_replaced && !watch.has_no_other_owner()).then_some(&OwnerDoubt::Replaced);
        let doubt = watch.doubt().or(founding.and_then(OwnerKeeper::doubt)).or(stranded).or(stored);
        let doubt = doubt.zip(own.stamps).map(|(it, own)| it.describe(facts.keys, own.current));
        own.obstacle = doubt.or_else(|| watch.lacks_renewal().then(|| UNRENEWED.to_owned()));
        own.obstacle.iter().for_each(|it| self.effects.log(Event::BucketProblem(it.clone())));
        if is_read && self.view.shard == ShardId::FIRST {
            self.store_replacement();
        }
        if has_fallen_behind {
            self.wake_leaders();
        }
        self.report_matching_logs();
        self.run_ownership();
        self.run_checks();
    }

    pub(super) fn keeper_answered(&mut self, result: BucketResult) {
        if let Err(error @ BucketError::Failed(_)) = &result {
            let problem = format!("cannot claim or renew the ownership of the bucket: {error}");
            self.effects.log(Event::BucketProblem(problem));
        }
        let (facts, image) = (self.owner_facts(), &self.view.image);
        let keeper = self.tiering.ownership.keeper.as_mut().expect("it has asked");
        let step = keeper.completed(result, &facts, |topic| has_or_had(image, topic));
        let proposes = matches!(step, Some(KeeperStep::Propose(_)));
        self.take_keeper_step(step);
        // A renewal since the start shows that a broker at a known place is in this cluster.
        if self.is_owner() && !proposes && facts.stamps.is_some() {
            self.report_place();
        }
        self.report_fullness();
        self.run_ownership();
    }

    fn report_place(&mut self) {
        let Some(place) = self.view.identity.place.map(|place| place.to_string()) else { return };
        let name = format!("{BUCKET_PLACE}{}", self.view.identity.node);
        if self.view.image.bucket_setting(&name) != Some(&place) {
            self.swap(name, place);
        }
    }

    fn report_fullness(&mut self) {
        let (own, node) = (&self.tiering.ownership, self.view.identity.node);
        let stored = fullness(&self.view.image, node);
        let awaits_renewal = own.is_elsewhere
            && !own.watch.as_ref().is_some_and(OwnerWatch::is_renewed)
            && (own.has_full_broker || stored == AWAITS_RENEWAL);
        let value = match awaits_renewal {
            true => AWAITS_RENEWAL.to_owned(),
            false => self.service.store().has_full_directory().to_string(),
        };
        if value != stored {
            self.swap(format!("{BUCKET_FULL}{node}"), value);
        }
    }

    fn take_keeper_step(&mut self, step: Option<KeeperStep>) {
        match step {
            Some(KeeperStep::Ask(op)) => self.ask_bucket(Recipient::OwnerKeeper, op),
            Some(KeeperStep::Propose(next)) => {
                // The place goes first, so that a copy with the new stamps has it too.
                self.report_place();
                self.swap(BUCKET_OWNER.to_owned(), next.to_string());
            }
            None => {}
        }
    }

    /// Adds this shard to the evidence for a first claim. A broker's shards report in their order.
    pub(super) fn report_matching_logs(&mut self) {
        let (own, trust) = (&self.tiering.ownership, &self.tiering.trust);
        if own.stamps.is_none() || own.has_claimed() || !trust.has_passed_fence() {
            return;
        }
        let name = format!("{BUCKET_MATCHED}{}", self.view.identity.node);
        let place = place_of(&self.settings.location);
        let count = self.view.image.bucket_setting(&name).and_then(|it| it.strip_prefix(&place));
        let Ok(count) = count.unwrap_or("0").parse::<u16>() else { return };
        // The broker may have had more cores when the count began.
        let (shard, last) = (self.view.shard.get(), self.view.shards - 1);
        let mut leaders = self.tiering.leaders.values();
        if count.min(last) == shard && leaders.all(|it| it.machine.matches_manifest()) {
            let count = if shard == last { ALL_SHARDS.to_owned() } else { (count + 1).to_string() };
            self.swap(name, place + &count);
        }
    }

    pub(super) fn swap(&mut self, name: String, value: String) {
        let expected = self.view.image.bucket_setting(&name).map(str::to_owned);
        if self.view.is_running() {
            self.tiering.ownership.swaps.push_back(BucketSwap { name, expected, value });
        }
    }
}

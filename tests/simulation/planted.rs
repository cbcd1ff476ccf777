//! Planted bugs: each is caught by a property that is about it, and the same seed passes without.

use std::time::Instant;

use millstream_base::planted::Bug;
use millstream_sim::sim::{FIRST_CLUSTER_SEED, FIRST_REPLICATED_SEED, has_transactions};

use crate::run::{ASSERTION, Case, DISK, parallel};

/// Seeds in which a bug must have been caught.
pub(crate) const SEEDS_MAX: u64 = 1000;

/// The same as [`catchers`] for bugs that only runs with other replicas can meet.
fn replication_catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::AcknowledgeUnreplicated
        | Bug::AnswerDuplicateUnreplicated
        | Bug::CompactUnreplicated => &["replicated"],
        Bug::ReadUnreplicated => &["answers"],
        // A later truncation finds damaged bytes where the segment should end.
        Bug::ShortenUnsynced => &["serving", "truncated"],
        Bug::LoadToHighWatermark => &["commits"],
        Bug::RefuseGaps | Bug::ShortenBeforeCommit => &["recovery"],
        // Truncated bytes are back in the log.
        Bug::ReplayTruncated => &["truncated", "recovery", "contents", "shown"],
        // A retry is taken for a duplicate, and acknowledged at the offset of another record.
        Bug::KeepTruncatedProducers => &["acknowledged", "shown"],
        _ => &[],
    }
}

/// The same for bugs that need a whole cluster.
fn cluster_catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::HighWatermarkIgnoresJoiner
        | Bug::ShrinkBeforeController
        | Bug::JoinBelowHighWatermark
        | Bug::CountDivergingFetch
        | Bug::FetchBeforeCommit
        | Bug::TruncateToHighWatermark
        | Bug::AssumeFollowersCaughtUp
        | Bug::AdvanceBelowMinInSync
        | Bug::FollowerShowsLogEnd
        | Bug::RestartAtLogEnd
        | Bug::TrustRestoredDisk
        | Bug::ProjectBeforeRegistration => &["complete"],
        Bug::IgnoreDivergence | Bug::AppendOnFollower | Bug::StampFollowerEpoch => {
            &["complete", "equal", "acknowledged", "shown"]
        }
        Bug::KeepWaitingProducers => &["replicated", "acknowledged"],
        Bug::ReviveRemovedReplica => &["recovery", "equal", "complete"],
        Bug::NeverBeginAnew | Bug::ForgetInSyncRetry | Bug::NeverShrink => &["healed"],
        Bug::RefuseSequenceBehindRetry => &["retriable", "duplicates", "order"],
        Bug::LeadOnFullDisk => &["gives_way"],
        Bug::NeverRepair => &["repaired"],
        Bug::ListOffsetsTooEarly => &["latest"],
        Bug::LeadWithoutSession | Bug::RefuseWithoutSession => &["session"],
        Bug::CoordinateAsFollower => &["commits", "pending", "atomic", "ends"],
        Bug::AnswerBeforeMetadataCommit => &["decided", "producer_ids", "complete"],
        Bug::ForgetRemoteMarker => &["ends", "isolated", "atomic"],
        Bug::ReuseProducerIdBlock => &["producer_ids"],
        _ => &[],
    }
}

/// Whether a unit test or `tests/shard` catches the bug instead.
fn is_for_unit_tests(bug: &Bug) -> bool {
    // Few seeds meet the last three, so each change of the simulator would need a long search.
    let named = [
        Bug::AcceptStaleFetch,
        Bug::DecideBeforeCommit,
        Bug::ShortenBeforeCommit,
        Bug::SortCarriedFirst,
    ];
    named.contains(bug)
        || ["Quorum", "Controller"].iter().any(|prefix| format!("{bug:?}").starts_with(prefix))
}

/// The properties that may catch a bug: any other would be an accident.
fn catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        // What was promised is not there: seen by clients, at a restart, or in the end.
        Bug::ForgetWalDirectory | Bug::DropWalBeforeDrain | Bug::CheckpointBeforeRecovery => {
            &["acknowledged", "shown", "answers", "recovery", "commits"]
        }
        Bug::AcknowledgeBeforeCommit => &["acknowledged", "shown", "recovery", "read_back"],
        // Records expire early, or the producers that would tell duplicates.
        Bug::BelieveClock => &["acknowledged", "shown", "answers", "duplicates"],
        // Clients hardly ever hear of it: the broker itself notices.
        Bug::AnswerDuplicateEarly => &[ASSERTION],
        // Or a consumer asks for what comes behind the lost records it was shown.
        Bug::ShowLogEnd => &["shown", "acknowledged", "answers"],
        Bug::LoseProducers => &["duplicates"],
        Bug::ForgetTransferredPartition | Bug::ReleaseTransferEarly => {
            &["recovery", "acknowledged", "shown", "answers"]
        }
        Bug::OvertakeHeldQuestions => &["answers", "order"],
        Bug::RecycleBeforeSync
        | Bug::RecycleOffByOne
        | Bug::OverwriteSlot
        | Bug::ForgetCarriedBlock
        | Bug::ForgetPartitionDirectory
        | Bug::ForgetSnapshotDirectory
        | Bug::BelieveOldSnapshot
        | Bug::IgnoreTopicId
        | Bug::DecideBeforeCommit => &["recovery", "acknowledged"],
        Bug::BelieveSegment | Bug::SkipCrc => &["answers", "contents", "shown"],
        // Or what is looked at next is no batch, or a group misses the skipped record.
        Bug::LookUpOffByOne => &[ASSERTION, "answers", "contents", "shown", "processed"],
        Bug::TrustIndex | Bug::ReleaseUnwrittenChunk => &[ASSERTION, "answers", "contents"],
        // Or what is brought back is no batch.
        Bug::SortCarriedFirst => &[ASSERTION, "recovery", "acknowledged"],
        Bug::CountUnsynced => &[DISK, "recovery", "acknowledged", "contents", "answers"],
        // The offsets of groups are compacted too.
        Bug::DropLatest => &["acknowledged", "shown", "commits"],
        Bug::ExpireUnseen => &["acknowledged", "shown", "deleted"],
        Bug::ForgetSwap => &["acknowledged", "shown", "recovery", "contents"],
        // Or a consumer is shown a hole where the log starts before its first segment.
        Bug::RemoveBeforeLogStart => &["recovery", "acknowledged", "contents", "starts", "answers"],
        Bug::ForgetLogStart => &["starts", "recovery", "answers"],
        // Or what was served before does not come back.
        Bug::ForgetOffline => {
            &["recovery", "acknowledged", "contents", "answers", "duplicates", "shown"]
        }
        Bug::MakeMissingDirectory => &["mounts"],
        // Members, or the last look at everything, miss what was skipped.
        Bug::SkipBehindGap => &["processed", "acknowledged"],
        Bug::ListSegmentStart => &["starts"],
        // Files are missing or hold something else where the partition goes on; consumers may retry.
        Bug::MoveUnsynced | Bug::MoveWithoutRest => {
            &[DISK, "recovery", "acknowledged", "contents", "answers", "finish"]
        }
        // Or consumers ask again and again for what is not there, or a group has lost its offsets.
        Bug::SwapUnsynced | Bug::LogUnsynced | Bug::ForgetRestOfGroup => {
            &[DISK, "recovery", "acknowledged", "contents", "answers", "shown", "finish", "commits"]
        }
        Bug::IgnoreMemory => &["memory"],
        Bug::OvertakeJobs => &["order", "answers"],
        Bug::ReadBeforeWrites => &["read_back"],
        Bug::ForgetRoom => &["finish"],
        // Or it is a group's log that stands still, and nobody else waits for it.
        Bug::ForgetRelease => &["finish", "processed"],
        _ if !group_catchers(bug).is_empty() => group_catchers(bug),
        _ if !replication_catchers(bug).is_empty() => replication_catchers(bug),
        _ if !cluster_catchers(bug).is_empty() => cluster_catchers(bug),
        _ => transaction_catchers(bug),
    }
}

/// The same for bugs of the group coordinator.
fn group_catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::CommitOneMore
        | Bug::AnswerOffsetsEarly
        | Bug::ShowOffsetsEarly
        | Bug::ForgetOffsets
        | Bug::LoadFirstPiece => &["commits"],
        // A member commits what another one has by now, or less than that one has committed.
        Bug::AcceptFencedCommit | Bug::AssignTaken => &["commits", "owners"],
        Bug::KeepDeadMembers => &["processed"],
        _ => &[],
    }
}

/// The same for the bugs that only runs with transactions can catch.
fn transaction_catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::StableIsHighWatermark
        | Bug::ShowPendingOffsets
        | Bug::CommitAbortedOffsets
        | Bug::KeepAbortedInCompaction
        | Bug::ForgetAbortedAtRestart
        | Bug::LoseAbortedAtRoll
        | Bug::AbortedOfOneSegment => &["isolated"],
        Bug::ForgetOpenTransactions | Bug::EvictOpenProducer => &["isolated", "ends"],
        Bug::StableBeforeMarker => &["stable", "index"],
        Bug::AbortedOffByOne | Bug::DropMarkerEarly => &["index", "atomic"],
        Bug::AcceptOldMarker => &["atomic", "isolated"],
        // The transaction hangs, or the producer's next marker ends it.
        Bug::AcceptOldEpochData
        | Bug::SkipVerification
        | Bug::AcceptStaleGuard
        | Bug::VerifyBeforeCommit
        | Bug::CompleteBeforeMarkers => &["ends", "isolated", "atomic"],
        Bug::CompactPastStable | Bug::AbortedKeysInMap => &["acknowledged", "shown", "atomic"],
        Bug::TransactionFromMemory => &["acknowledged", "atomic"],
        Bug::EndBeforePrepare | Bug::LosePendingOffsets | Bug::IgnoreRequireStable => &["atomic"],
        Bug::ForgetMarkers | Bug::NeverTimeOut => &["ends"],
        Bug::KeepExhaustedId => &["answers"],
        Bug::OlderCommitWins => &["pending"],
        Bug::InitKeepsEpoch => &["one_owner"],
        _ => &[],
    }
}

/// A bug by its name.
pub(crate) fn named(name: &str) -> Option<Bug> {
    Bug::ALL.iter().copied().find(|bug| format!("{bug:?}") == name)
}

/// Looks for the first seed that catches each bug.
pub(crate) fn run(name: &str, seeds: u64) -> bool {
    let bugs = match (name, named(name)) {
        ("all", _) => Bug::ALL.to_vec(),
        ("cluster", _) => {
            Bug::ALL.iter().copied().filter(|bug| !cluster_catchers(*bug).is_empty()).collect()
        }
        (_, Some(bug)) => vec![bug],
        _ => {
            println!("no bug is called {name}; there are {:?}", Bug::ALL);
            return false;
        }
    };
    let (elsewhere, bugs): (Vec<_>, Vec<_>) = bugs.into_iter().partition(is_for_unit_tests);
    for bug in elsewhere {
        println!("{:<26} is left to unit tests", format!("{bug:?}"));
    }
    let start = Instant::now();
    let caught = parallel(&bugs, |bug| {
        let (caught, line) = hunt(*bug, seeds);
        println!("{line}");
        caught
    });
    let count = caught.iter().filter(|caught| **caught).count();
    println!("{count} of {} planted bugs caught in {:?}", bugs.len(), start.elapsed());
    count == bugs.len()
}

/// The seed that caught a bug last, where the search begins.
fn first_seed(bug: Bug) -> u64 {
    let name = format!("{bug:?} ");
    let seed = include_str!("planted.txt").lines().find_map(|line| line.strip_prefix(&name));
    seed.map_or(1, |seed| seed.parse().expect("a seed follows the name"))
}

fn hunt(bug: Bug, seeds: u64) -> (bool, String) {
    let needs_replicas = !replication_catchers(bug).is_empty();
    let needs_cluster = !cluster_catchers(bug).is_empty();
    let lowest = if needs_cluster {
        FIRST_CLUSTER_SEED
    } else if needs_replicas {
        FIRST_REPLICATED_SEED
    } else {
        1
    };
    let first = first_seed(bug).clamp(lowest, lowest + seeds);
    let needs_transactions = !transaction_catchers(bug).is_empty();
    let all = (first..lowest + seeds).chain(lowest..first);
    for seed in all.filter(|seed| needs_cluster || has_transactions(*seed) == needs_transactions) {
        let case = Case { seed, faults: None, bug: Some(bug) };
        let Err(violation) = case.run() else { continue };
        let line = format!("{:<26} seed {seed:<4} {violation}", format!("{bug:?}"));
        if !catchers(bug).contains(&violation.property) {
            if needs_transactions || needs_replicas || needs_cluster {
                // Producers often meet a refusal first. The search goes on until the harm itself shows.
                println!("  not counted: {line}");
                continue;
            }
            return (false, format!("{line}\n  which is not about it: {:?}", catchers(bug)));
        }
        if let Err(violation) = Case::of(seed).run() {
            return (false, format!("{line}\n  and without it: {violation}"));
        }
        return (true, line);
    }
    (false, format!("{bug:?} was not caught by {seeds} seeds"))
}

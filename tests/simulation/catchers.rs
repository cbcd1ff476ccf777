//! The properties that are relevant to each planted bug.

use millstream_base::planted::Bug;

use crate::workers::{ASSERTION, DISK};

/// Like [`catchers`], for bugs that only runs with other replicas can trigger.
fn replication_catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::AcknowledgeUnreplicated
        | Bug::AnswerDuplicateUnreplicated
        | Bug::CompactUnreplicated => &["replicated"],
        Bug::ReadUnreplicated => &["answers"],
        // A later truncation finds damaged bytes where the segment should end.
        Bug::ShortenUnsynced => &["serving", "truncated"],
        Bug::LoadToHighWatermark => &["commits"],
        // A truncation removes a letter, and keeps the state that follows it.
        Bug::ArchiveBeforeDeadLetter => share_catchers(bug),
        Bug::RefuseGaps | Bug::ShortenBeforeCommit => &["recovery"],
        // Truncated bytes are back in the log.
        Bug::ReplayTruncated => &["truncated", "recovery", "contents", "shown"],
        // A retry is mistaken for a duplicate, and acknowledged at the offset of another record.
        Bug::KeepTruncatedProducers => &["acknowledged", "shown"],
        _ => &[],
    }
}

/// Like [`catchers`], for bugs that need a whole cluster.
pub(crate) fn cluster_catchers(bug: Bug) -> &'static [&'static str] {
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
        | Bug::TrustMemoryAfterCrash
        | Bug::CommitOnOneDisk
        | Bug::CommitBeforeAllReceived
        | Bug::ReportMemoryAsDisk
        | Bug::CloseDiskQuorumEarly
        | Bug::CommitAloneInDiskQuorum
        | Bug::EligibleAfterRestart
        | Bug::ElectByOneLog
        | Bug::ElectLastInSync
        | Bug::ProjectBeforeRegistration => &["complete"],
        Bug::IgnoreDivergence | Bug::AppendOnFollower | Bug::StampFollowerEpoch => {
            &["complete", "equal", "acknowledged", "shown"]
        }
        // Startup usually notices that a power cut has undone commits.
        Bug::CommitWithoutSync => &["recovery", "complete"],
        Bug::KeepWaitingProducers => &["replicated", "acknowledged"],
        Bug::RelayOnlyRecords => &["healed"],
        Bug::NeverBeginAnew | Bug::ForgetInSyncRetry | Bug::NeverShrink => &["healed"],
        Bug::RefuseSequenceBehindRetry => &["retriable", "duplicates", "order"],
        Bug::LeadOnFullDisk => &["gives_way"],
        Bug::HandOverBeforeSuccessor => &["handed_over"],
        Bug::GiveWayBelowMinimum => &["enough_copies"],
        Bug::NeverRepair => &["repaired"],
        Bug::BalanceByCount => &["balanced"],
        Bug::ListOffsetsTooEarly => &["latest"],
        Bug::LeadWithoutSession | Bug::RefuseWithoutSession => &["session"],
        Bug::CoordinateAsFollower => &["commits", "pending", "atomic", "ends"],
        Bug::AnswerBeforeMetadataCommit => &["decided", "producer_ids", "complete"],
        Bug::ForgetRemoteMarker => &["ends", "isolated", "atomic"],
        Bug::ReuseProducerIdBlock => &["producer_ids"],
        Bug::IgnoreForwardedPrincipal
        | Bug::ConfirmAccessEarly
        | Bug::StartWithOldAcls
        | Bug::AuthorizeBeforeLoading => security_catchers(bug),
        _ => tier_catchers(bug),
    }
}

/// Like [`catchers`], for bugs that need a cluster with tiered storage.
fn tier_catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::SweepPagedSegments => &["tiered"],
        Bug::DeleteBeforeUpload | Bug::LeaveOrphans | Bug::TrustFailedManifestWrite => &["tiered"],
        Bug::IgnoreBucketOwner | Bug::TakeLivePrefix => &["stranger"],
        Bug::TrustOldManifest => &["acknowledged", "contents", "shown", "answers"],
        Bug::UploadWithoutAborted => &["isolated", "atomic", "delivered"],
        _ => &[],
    }
}

/// Like [`catchers`], for bugs that need a mirror.
pub(crate) fn mirror_catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::MirrorKeepsProducers | Bug::MirrorResetNotReplayed => &["new_producers"],
        Bug::MirrorLeavesTransactionsOpen
        | Bug::MirrorReportsResetEarly
        | Bug::MirrorSwitchesAtFirstReset => &["switched"],
        Bug::MirrorKeepsSourceEpoch | Bug::MirrorSkipsGap => &["faithful"],
        Bug::MirrorTakesWrites => &["read_only"],
        Bug::MirrorSkipsChecks => &["faithful", "stops"],
        Bug::MirrorOffsetBeyondEnd => &["copied_offsets"],
        Bug::MirrorPromotesOpenTransactions | Bug::MirrorPromotesWithoutOffsets => &["promoted"],
        _ => &[],
    }
}

/// Like [`catchers`], for bugs that only secured runs can trigger.
pub(crate) fn security_catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::KeepCachedDecisions
        | Bug::DenialLoses
        | Bug::IgnoreForwardedPrincipal
        | Bug::AuthorizeBeforeLoading
        | Bug::TrustFetchSession
        | Bug::TrustWaitingFetch
        | Bug::TrustReplicaId
        | Bug::ShareMetadataView => &["authorized"],
        Bug::ConfirmAccessEarly | Bug::SnapshotDropsCarried | Bug::StartWithOldAcls => &["applied"],
        Bug::AppendDenied => &["refused"],
        Bug::ServeBeforeLogin | Bug::ServeExpiredSession | Bug::ReauthenticateAsOther => {
            &["logins"]
        }
        _ => &[],
    }
}

/// Like [`catchers`], for bugs that only runs with share groups can trigger.
pub(crate) fn share_catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        // Confirmed acknowledgements are forgotten.
        Bug::ShareAnswerBeforeDurable | Bug::AnswerShareStateEarly => {
            &["never_again", "delivery_counts"]
        }
        // Stored state is lost.
        Bug::ForgetShareUpdates | Bug::ForgetInitializedPartitions => {
            &["never_again", "delivery_counts", "share_start"]
        }
        // "answers": a partition that has lost all its state refuses fetches.
        Bug::PruneLiveShareState => &["never_again", "delivery_counts", "share_start", "answers"],
        Bug::ShareCountNotRaised => &["delivery_counts"],
        Bug::ShareAcquireHeld => &["one_holder"],
        Bug::ShareStartPastUnacknowledged | Bug::LeaveSharePartitionsUnassigned => &["settled"],
        Bug::ShareDeliverAborted => &["isolated", "atomic"],
        Bug::ArchiveBeforeDeadLetter => &["dead_letters"],
        _ => &[],
    }
}

/// The properties that may catch a bug. A failure of any other property would be accidental.
pub(crate) fn catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        // Acknowledged records are missing: seen by clients, at a restart, or in the final check.
        Bug::ForgetWalDirectory | Bug::DropWalBeforeDrain | Bug::CheckpointBeforeRecovery => {
            &["acknowledged", "shown", "answers", "recovery", "commits"]
        }
        Bug::AcknowledgeBeforeCommit => &["acknowledged", "shown", "recovery", "read_back"],
        // Records expire early, or the producer state that detects duplicates does.
        Bug::BelieveClock => &["acknowledged", "shown", "answers", "duplicates"],
        // Clients rarely notice; an assertion in the broker does.
        Bug::AnswerDuplicateEarly => &[ASSERTION],
        // "answers": a consumer fetches past lost records that it has already seen. Where log
        // starts move, "starts" judges the same out-of-range response.
        Bug::ShowLogEnd => &["shown", "acknowledged", "answers", "starts"],
        Bug::LoseProducers => &["duplicates"],
        Bug::ForgetSyncedProducers => &["duplicates", "answers"],
        Bug::CutSyncedRounds | Bug::RecordPendingBatches | Bug::ReturnLiveFile => &["recovery"],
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
        // The lookup may also land outside a batch, or a group may miss the skipped record.
        Bug::LookUpOffByOne => &[ASSERTION, "answers", "contents", "shown", "processed"],
        Bug::TrustIndex | Bug::ReleaseUnwrittenChunk => &[ASSERTION, "answers", "contents"],
        // The recovered bytes may also not be a valid batch.
        Bug::SortCarriedFirst => &[ASSERTION, "recovery", "acknowledged"],
        Bug::CountUnsynced => &[DISK, "recovery", "acknowledged", "contents", "answers"],
        // The offsets of groups are compacted too.
        Bug::DropLatest => &["acknowledged", "shown", "commits"],
        Bug::ExpireUnseen => &["acknowledged", "shown", "deleted"],
        Bug::ForgetSwap => &["acknowledged", "shown", "recovery", "contents"],
        // "answers": a consumer sees a gap if the log starts before its first segment.
        Bug::RemoveBeforeLogStart => &["recovery", "acknowledged", "contents", "starts", "answers"],
        Bug::ForgetLogStart => &["starts", "recovery", "answers"],
        Bug::LaneWaitsForOthers | Bug::StalledLaneTakesMemory => &["stands_alone"],
        // Partitions that were served before may also fail to come back.
        Bug::ForgetOffline | Bug::ForgetOfflineLane | Bug::CheckpointBeforeLane => {
            &["recovery", "acknowledged", "contents", "answers", "duplicates", "shown"]
        }
        Bug::MakeMissingDirectory => &["mounts"],
        // Group members or the final check miss the skipped records.
        Bug::SkipBehindGap => &["processed", "acknowledged"],
        Bug::ListSegmentStart => &["starts"],
        // The moved partition's files are missing or wrong; consumers may retry forever.
        Bug::MoveUnsynced | Bug::MoveWithoutRest => {
            &[DISK, "recovery", "acknowledged", "contents", "answers", "finish"]
        }
        // Consumers may also retry forever for missing data, or a group may lose its offsets.
        Bug::SwapUnsynced | Bug::LogUnsynced | Bug::ForgetRestOfGroup => {
            &[DISK, "recovery", "acknowledged", "contents", "answers", "shown", "finish", "commits"]
        }
        Bug::IgnoreMemory | Bug::BorrowHeldBytes => &["memory"],
        Bug::OvertakeJobs => &["order", "answers"],
        Bug::ReadBeforeWrites => &["read_back"],
        Bug::ForgetRoom => &["finish"],
        // "processed": if only the offsets topic stalls, only groups fail to finish.
        Bug::ForgetRelease => &["finish", "processed"],
        _ => feature_catchers(bug),
    }
}

/// Like [`catchers`], for bugs that need a run with a certain feature.
fn feature_catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        _ if !security_catchers(bug).is_empty() => security_catchers(bug),
        _ if !share_catchers(bug).is_empty() => share_catchers(bug),
        _ if !group_catchers(bug).is_empty() => group_catchers(bug),
        _ if !replication_catchers(bug).is_empty() => replication_catchers(bug),
        _ if !cluster_catchers(bug).is_empty() => cluster_catchers(bug),
        _ if !mirror_catchers(bug).is_empty() => mirror_catchers(bug),
        _ => transaction_catchers(bug),
    }
}

/// Like `catchers`, for bugs of the group coordinator.
fn group_catchers(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::CommitOneMore
        | Bug::AnswerOffsetsEarly
        | Bug::ShowOffsetsEarly
        | Bug::ForgetOffsets
        | Bug::LoadFirstPiece => &["commits"],
        // A member commits a partition that another now owns, or less than the owner has committed.
        Bug::AcceptFencedCommit | Bug::AssignTaken => &["commits", "owners"],
        Bug::KeepDeadMembers => &["processed"],
        _ => &[],
    }
}

/// Like `catchers`, for bugs that only runs with transactions can catch.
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
        Bug::TakeNewRecordsForRetry => &["acknowledged", "atomic", "isolated", "answers"],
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

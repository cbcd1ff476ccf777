//! Deliberate bugs that tests switch on to prove that the simulator detects them. Without the
//! `planted` feature, [`planted`] is a constant `false`.

macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident),* $(,)?) => {
        /// A deliberate bug that a test can switch on. The simulator's checks in `simulator/check/` catch
        /// each one, except the `Quorum*` and `Controller*` bugs, which unit tests catch.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[non_exhaustive]
        pub enum Bug {
            $($(#[$doc])* $bug,)*
        }

        impl Bug {
            pub const ALL: &[Self] = &[$(Self::$bug),*];
        }
    };
}

bugs! {
    /// Acknowledges a batch that is durable locally but not yet replicated.
    AcknowledgeUnreplicated,
    /// Keeps a connection of the quorum after its address has come to stand for another node.
    QuorumKeepsWrongPeer,
    /// Refuses a producer for good without proof that this coordinator still leads.
    RefuseWhileDeposed,
    /// Acknowledges the retry of a batch that is not yet replicated.
    AnswerDuplicateUnreplicated,
    /// Takes a batch for a retry if an earlier transaction has used its sequence numbers.
    TakeNewRecordsForRetry,
    /// Lets reads go past the high watermark, up to the locally durable end.
    ReadUnreplicated,
    /// Balances the numbers of replicas, although the setting asks for their bytes.
    BalanceByCount,
    /// Deletes local segments of a tiered topic whether or not they are uploaded.
    DeleteBeforeUpload,
    /// Does not look for objects that no manifest names.
    LeaveOrphans,
    /// Changes the bucket whichever cluster owns it.
    IgnoreBucketOwner,
    /// Renews the owner's stamp without waiting to see whether another cluster does so.
    TakeLivePrefix,
    /// Continues an earlier version of a manifest without the segments that were uploaded since.
    TrustOldManifest,
    /// Takes the segments in the pages of a manifest for orphans.
    SweepPagedSegments,
    /// Uploads a segment without its aborted transactions.
    UploadWithoutAborted,
    /// Takes a manifest's write for done although it has failed.
    TrustFailedManifestWrite,
    /// Compacts past the high watermark, up to the locally durable end.
    CompactUnreplicated,
    /// Stops loading a coordinator at the high watermark, which lags on a new leader.
    LoadToHighWatermark,
    /// At restart, mistakes a legitimate gap in a follower's offsets for lost records.
    RefuseGaps,
    /// Replays entries of the write-ahead log that precede a truncation.
    ReplayTruncated,
    /// Shortens segments before the truncation is committed to the write-ahead log.
    ShortenBeforeCommit,
    /// Does not sync the files and directories that a truncation changes.
    ShortenUnsynced,
    /// Keeps the producer sequences of truncated batches.
    KeepTruncatedProducers,
    /// Acknowledges appends before their commit is durable.
    AcknowledgeBeforeCommit,
    /// Recycles a WAL file before the segments it covers are synced.
    RecycleBeforeSync,
    /// After transferring a partition to another shard, the source drops the partition's checkpoint
    /// record and write-ahead log files, although recovery still needs them.
    ForgetTransferredPartition,
    /// Tells the source shard of a partition transfer to discard its recovery data before the
    /// target shard has checkpointed the partition.
    ReleaseTransferEarly,
    /// Startup drops the claims on the lanes of an offline log directory.
    ForgetOfflineLane,
    /// A checkpoint is written before the lanes are durable as far as it relies on them.
    CheckpointBeforeLane,
    /// After a partition moves to another shard, sends new requests ahead of those that were queued
    /// during the move.
    OvertakeHeldQuestions,
    /// Recycles one WAL file too many.
    RecycleOffByOne,
    /// Writes every checkpoint to the same place on disk instead of alternating, so that a torn
    /// write leaves no valid checkpoint.
    OverwriteSlot,
    /// At recovery, trusts bytes of a segment file that lie beyond the checkpointed position.
    BelieveSegment,
    /// Frees an in-memory chunk of recent records before it has been synced to its segment.
    ReleaseUnwrittenChunk,
    /// Counts written bytes as synced.
    CountUnsynced,
    /// Rewrites a segment's partial last block without first copying it into the write-ahead log.
    ForgetCarriedBlock,
    /// Never resumes writes to a segment that were paused until a write-ahead log commit.
    ForgetRelease,
    /// Trusts index entries beyond the synced part of the log.
    TrustIndex,
    /// Does not sync the directory after creating a WAL file.
    ForgetWalDirectory,
    /// Does not sync the directory after creating a segment.
    ForgetPartitionDirectory,
    /// Does not sync the directory after renaming a metadata snapshot.
    ForgetSnapshotDirectory,
    /// Falls back to an older metadata snapshot if the newest is damaged.
    BelieveOldSnapshot,
    /// Loses producer state at restart.
    LoseProducers,
    /// Acknowledges a duplicate batch before the original is committed.
    AnswerDuplicateEarly,
    /// Applies WAL entries by partition index, ignoring the topic id.
    IgnoreTopicId,
    /// Does not verify the CRC of the records in a commit.
    SkipCrc,
    /// At recovery, replays the logged copy of a segment's partial last block before the appends
    /// that the block contains, instead of after them.
    SortCarriedFirst,
    /// Starts a checkpoint before every partition has been recovered.
    CheckpointBeforeRecovery,
    /// Removes the write-ahead logs of previous runs before all shards have finished recovering
    /// from them.
    DropWalBeforeDrain,
    /// Exposes appended records to consumers before they are durable.
    ShowLogEnd,
    /// Skips the last record of a batch in an offset lookup.
    LookUpOffByOne,
    /// Completes a metadata command before its commit is durable.
    DecideBeforeCommit,
    /// Accepts appends even if the in-memory tails (the partitions' newest records) exceed their
    /// memory limit.
    IgnoreMemory,
    /// Never wakes appends that back-pressure has blocked.
    ForgetRoom,
    /// Removes segments before the new log start offset is durable.
    RemoveBeforeLogStart,
    /// Compaction also drops the newest record of a key that has several.
    DropLatest,
    /// Skips a batch when a read starts at an offset that compaction has removed.
    SkipBehindGap,
    /// Swaps compacted segments in before they are synced.
    SwapUnsynced,
    /// Forgets a pending swap of compacted segments at restart.
    ForgetSwap,
    /// Loses changes of the log start offset since the last checkpoint at restart.
    ForgetLogStart,
    /// Reports the first segment's base offset as the log start offset.
    ListSegmentStart,
    /// Compaction drops a tombstone while older records of its key still exist.
    ExpireUnseen,
    /// Discards the recovery data of partitions whose log directory has failed.
    ForgetOffline,
    /// Recreates a missing log directory.
    MakeMissingDirectory,
    /// Archives a share group's record when the append of its dead letter starts.
    ArchiveBeforeDeadLetter,
    /// Acknowledges an offset commit before it is durable.
    AnswerOffsetsEarly,
    /// Exposes committed offsets before they are durable.
    ShowOffsetsEarly,
    /// Accepts offset commits from fenced members.
    AcceptFencedCommit,
    /// Commits the offset after the one that a member sends.
    CommitOneMore,
    /// Loses committed offsets at restart.
    ForgetOffsets,
    /// Treats a group coordinator as loaded after reading only the first part of its
    /// `__consumer_offsets` partition.
    LoadFirstPiece,
    /// Responds to a change of share state before it is committed.
    AnswerShareStateEarly,
    /// Loads only the snapshots of share state, without the updates after them.
    ForgetShareUpdates,
    /// Accepts a write of share state from a partition leader of an earlier epoch.
    AcceptOldShareLeader,
    /// Moves the log start of `__share_group_state` past snapshots that are still needed.
    PruneLiveShareState,
    /// Responds to a share consumer's acknowledgement before its state is written.
    ShareAnswerBeforeDurable,
    /// Redelivers a record of a share group without raising its delivery count.
    ShareCountNotRaised,
    /// Moves a share partition's start offset past held records in front of an acknowledged one.
    ShareStartPastUnacknowledged,
    /// Lets a member of a share group acquire records that another member holds.
    ShareAcquireHeld,
    /// Delivers aborted records to a share group that reads only committed ones.
    ShareDeliverAborted,
    /// Assigns partitions that other members have not yet revoked.
    AssignTaken,
    /// Keeps members whose sessions have expired.
    KeepDeadMembers,
    /// At restart, forgets which partitions of a share group have state, and initializes them again.
    ForgetInitializedPartitions,
    /// Assigns a share group's partitions only as far as they divide evenly among its members.
    LeaveSharePartitionsUnassigned,
    /// Completes a move to another log directory before the copy is synced.
    MoveUnsynced,
    /// Loses records appended while a partition was being copied to another log directory.
    MoveWithoutRest,
    /// Logs a round's batches as synced before their segment is synced.
    LogUnsynced,
    /// Recovery leaves out the producers of batches that a round synced in their segment.
    ForgetSyncedProducers,
    /// Recovery cuts a segment at its checkpoint, although a later round synced more of it.
    CutSyncedRounds,
    /// A checkpoint records batches that still wait for their round.
    RecordPendingBatches,
    /// A lane's checkpoint waits for the other lanes.
    LaneWaitsForOthers,
    /// A lane forgets a partition before the checkpoints of its next lane have it.
    ForgetLeftPartition,
    /// A stalled lane may take all the memory of the tails.
    StalledLaneTakesMemory,
    /// A shared connection passes on only the results that have records.
    RelayOnlyRecords,
    /// A shard borrows bytes that other shards still hold.
    BorrowHeldBytes,
    /// A log that shrinks removes a file that is in use.
    ReturnLiveFile,
    /// A slow leader hands over before its successor has all acknowledged records.
    HandOverBeforeSuccessor,
    /// A slow replica gives way although too few copies stay in sync.
    GiveWayBelowMinimum,
    /// A round does not copy the segment's partial last block into the write-ahead log.
    ForgetRestOfGroup,
    /// Uses the wall clock for age-based deletion even right after the clock has jumped forward.
    BelieveClock,
    /// Appends small batches ahead of earlier large ones that are still being compressed.
    OvertakeJobs,
    /// Serves a request before earlier requests of its connection have written the data that it
    /// reads.
    ReadBeforeWrites,
    /// Uses the high watermark as the last stable offset.
    StableIsHighWatermark,
    /// Moves the last stable offset past a marker that a crash or an election could still remove.
    StableBeforeMarker,
    /// Forgets open transactions at a restart.
    ForgetOpenTransactions,
    /// Forgets the aborted transactions of the newest segments at a restart.
    ForgetAbortedAtRestart,
    /// Forgets the aborted transactions of a segment when it is sealed.
    LoseAbortedAtRoll,
    /// A fetch response also lists an aborted transaction whose marker precedes the fetch offset.
    AbortedOffByOne,
    /// Looks for aborted transactions only in the segment being read.
    AbortedOfOneSegment,
    /// Lets a marker of an old producer epoch end the next transaction.
    AcceptOldMarker,
    /// Appends transactional batches of a fenced producer epoch.
    AcceptOldEpochData,
    /// Opens a transaction without asking the coordinator.
    SkipVerification,
    /// Appends a transactional batch based on a coordinator verification that a later transaction
    /// marker has invalidated.
    AcceptStaleGuard,
    /// Expires a producer that has an open transaction.
    EvictOpenProducer,
    /// Compacts records of open transactions.
    CompactPastStable,
    /// Compacts a marker away while its transaction still has records.
    DropMarkerEarly,
    /// Lets aborted records replace committed ones in a compaction.
    AbortedKeysInMap,
    /// Compaction keeps aborted records, although it removes the index that marks them as aborted.
    KeepAbortedInCompaction,
    /// Acknowledges transactional batches before they are durable.
    TransactionFromMemory,
    /// Responds to EndTxn before the decision is durable.
    EndBeforePrepare,
    /// Completes a transaction before its last marker is written.
    CompleteBeforeMarkers,
    /// After a restart, does not write the outstanding markers of transactions that were already
    /// committed or aborted.
    ForgetMarkers,
    /// Lets the producer epoch overflow without a new producer id.
    KeepExhaustedId,
    /// Exposes the group offsets of an open transaction.
    ShowPendingOffsets,
    /// Forgets group offsets of open transactions when a group is loaded.
    LosePendingOffsets,
    /// Lets a transactional offset commit replace a later plain one.
    OlderCommitWins,
    /// Commits the group offsets of an aborted transaction.
    CommitAbortedOffsets,
    /// Returns offsets to a consumer that requires stable offsets, although a transaction has newer
    /// ones pending.
    IgnoreRequireStable,
    /// Confirms that a partition belongs to a transaction before the coordinator's record of that
    /// is committed.
    VerifyBeforeCommit,
    /// Leaves transactions open after their timeout.
    NeverTimeOut,
    /// Gives a new instance of a producer the epoch of the old one.
    InitKeepsEpoch,
    /// A vote is granted before it is on disk.
    QuorumVoteNotStored,
    /// A voter votes for two candidates in one epoch.
    QuorumVotesTwice,
    /// A voter ignores the candidate's log when it votes.
    QuorumVotesForStaleLog,
    /// A restarted leader continues to lead in its old epoch.
    QuorumLeadsAfterRestart,
    /// A leader counts its own unsynced records.
    QuorumCommitsUnsynced,
    /// A follower fetches before its log is synced.
    QuorumFetchesUnsynced,
    /// The high watermark advances before a majority has replicated a record of the current
    /// leader's epoch.
    QuorumCommitsOldEpoch,
    /// A leader that has lost its majority does not resign (KAFKA-15489).
    QuorumNeverResigns,
    /// A leader ignores the last fetched epoch.
    QuorumIgnoresDivergence,
    /// A truncation does not reach the disk.
    QuorumTruncatesInMemory,
    /// A voter set stays in force after its record is truncated.
    QuorumKeepsTruncatedVoters,
    /// A voter change begins before the previous one is committed.
    QuorumOverlapsVoterChanges,
    /// A leader that removed itself still counts toward the majority.
    QuorumCountsRemovedLeader,
    /// A node with a wiped disk counts as the old voter.
    QuorumIgnoresDirectoryId,
    /// A removed voter adds itself again (KAFKA-19850).
    QuorumRejoinsAfterRemoval,
    /// A node bootstraps the cluster before all configured nodes have responded.
    QuorumFoundsWithoutAll,
    /// A late pre-vote counts as a vote.
    QuorumCountsPreVotes,
    /// A fetch response stands in for a vote, as it does for the pre-vote of an old voter.
    QuorumInfersVotes,
    /// A snapshot holds the latest voter set instead of the one at its offset.
    QuorumSnapshotsLatestVoters,
    /// Startup keeps a log that a fetched snapshot has replaced.
    QuorumKeepsLogBeforeSnapshot,
    /// Startup assumes that the log it read is synced.
    QuorumSkipsSyncAtStart,
    /// The high watermark ignores a follower whose addition to the in-sync set is still pending.
    HighWatermarkIgnoresJoiner,
    /// The leader drops a follower from the in-sync set before the controller has confirmed the
    /// change.
    ShrinkBeforeController,
    /// A follower joins the in-sync set without all committed records.
    JoinBelowHighWatermark,
    /// The offset of a diverging fetch counts as replicated (KAFKA-13141).
    CountDivergingFetch,
    /// A follower sends its next fetch before its own commit is durable.
    FetchBeforeCommit,
    /// Opens the write-ahead log without `O_DSYNC`, so that a power cut can undo completed commits.
    CommitWithoutSync,
    /// A follower does not send the epoch of its last batch.
    IgnoreDivergence,
    /// A new follower truncates its log to its high watermark, as before KIP-101.
    TruncateToHighWatermark,
    /// A response to a fetch of an earlier leader epoch is applied (KAFKA-18991).
    AcceptStaleFetch,
    /// A new leader assumes that its followers have reached its log end.
    AssumeFollowersCaughtUp,
    /// `acks=all` is accepted and acknowledged below `min.insync.replicas`.
    AdvanceBelowMinInSync,
    /// A deposed leader acknowledges its waiting producers.
    KeepWaitingProducers,
    /// A follower accepts a client's batch.
    AppendOnFollower,
    /// A follower uses its log end as the high watermark.
    FollowerShowsLogEnd,
    /// After a restart the high watermark is the log end.
    RestartAtLogEnd,
    /// Startup replays the entries of a replica that was removed.
    ReviveRemovedReplica,
    /// A follower whose log ends before the leader's log start offset never catches up.
    NeverBeginAnew,
    /// A new leader reports a latest offset below one reported before (KIP-207).
    ListOffsetsTooEarly,
    /// A leader accepts `acks=1` writes although it has lost contact with the cluster and may have
    /// been replaced.
    LeadWithoutSession,
    /// A leader whose session with the controller has expired rejects `acks=1` writes although its
    /// followers are still fetching.
    RefuseWithoutSession,
    /// After a batch is rejected with a retriable error, the producer's next batch gets
    /// `OUT_OF_ORDER_SEQUENCE_NUMBER`.
    RefuseSequenceBehindRetry,
    /// A leader on a full disk keeps its partitions.
    LeadOnFullDisk,
    /// A failed AlterPartition is not sent again.
    ForgetInSyncRetry,
    /// A lagging follower stays in the in-sync set.
    NeverShrink,
    /// A follower writes its current leader epoch into fetched batches.
    StampFollowerEpoch,
    /// A node applies cluster metadata that is older than its own registration.
    ProjectBeforeRegistration,
    /// Keeps a coordinator after its partition's leader epoch has changed.
    CoordinateAsFollower,
    /// The controller responds before its records are committed.
    AnswerBeforeMetadataCommit,
    /// Treats a transaction marker as written although the request that sent it to another broker
    /// failed.
    ForgetRemoteMarker,
    /// Hands out a block of producer ids twice.
    ReuseProducerIdBlock,
    /// A node whose disk was restored from a backup stays eligible to lead.
    TrustRestoredDisk,
    /// A node that acknowledges from memory stays eligible to lead after a crash.
    TrustMemoryAfterCrash,
    /// A disk quorum commits what only one disk has.
    CommitOnOneDisk,
    /// A disk quorum commits what an in-sync follower has not received.
    CommitBeforeAllReceived,
    /// A follower reports its log end as durable while it fetches ahead of its disk.
    ReportMemoryAsDisk,
    /// A leader closes its disk quorum before all in-sync disks have the committed records.
    CloseDiskQuorumEarly,
    /// A leader that is left alone in sync commits although its disk quorum is open.
    CommitAloneInDiskQuorum,
    /// A member of an open disk quorum stays eligible to lead after a restart.
    EligibleAfterRestart,
    /// Elects by the log of one member of a disk quorum.
    ElectByOneLog,
    /// Elects the member of a disk quorum that was in sync last, although another log continues its own.
    ElectLastInSync,
    /// Elects the longest log of a disk quorum, although it may have diverged.
    ControllerElectsLongestLog,
    /// Counts an emptied or restored disk as a member of a disk quorum.
    ControllerAsksEmptiedDisk,
    /// Ends a reassignment while the disk quorum is open.
    ControllerMovesDiskQuorum,
    /// Detects a damaged batch but does not repair it.
    NeverRepair,
    /// Keeps cached authorization decisions after the ACLs have changed.
    KeepCachedDecisions,
    /// Lets an ACL that allows a request win over one that denies it.
    DenialLoses,
    /// Authorizes a forwarded request as the broker that forwards it.
    IgnoreForwardedPrincipal,
    /// Confirms a forwarded change of ACLs or credentials before this broker has applied it.
    ConfirmAccessEarly,
    /// Leaves one ACL or credential out of metadata snapshots.
    SnapshotDropsCarried,
    /// A restarted broker misses the ACLs and credentials that changed while it was down.
    StartWithOldAcls,
    /// A restarted controller authorizes requests before it has loaded the ACLs.
    AuthorizeBeforeLoading,
    /// Does not authorize the partitions of an incremental fetch.
    TrustFetchSession,
    /// Answers a waiting fetch although its permission was revoked during the wait.
    TrustWaitingFetch,
    /// Serves a follower's fetch without CLUSTER_ACTION.
    TrustReplicaId,
    /// Appends the records of a Produce request that is denied.
    AppendDenied,
    /// Shares a large Metadata response between clients with different permissions.
    ShareMetadataView,
    /// Serves requests on a SASL listener before the login.
    ServeBeforeLogin,
    /// Serves requests after the SASL session has expired.
    ServeExpiredSession,
    /// Lets a re-authentication change the principal.
    ReauthenticateAsOther,
    /// The reset that ends a copy leaves the source's producers in the partition.
    MirrorKeepsProducers,
    /// The source's producers return when the log is replayed across the reset.
    MirrorResetNotReplayed,
    /// A switch does not abort the source's open transactions.
    MirrorLeavesTransactionsOpen,
    /// Copied batches keep the leader epochs of the source.
    MirrorKeepsSourceEpoch,
    /// A mirrored partition accepts the batches of clients.
    MirrorTakesWrites,
    /// Continues a copy without checking that the source still has the same log.
    MirrorSkipsChecks,
    /// Continues a copy after the source has deleted records that were not copied.
    MirrorSkipsGap,
    /// Reports a partition's reset to the controller before it is committed.
    MirrorReportsResetEarly,
    /// Commits a group's offset of the source although the copy has not reached it.
    MirrorOffsetBeyondEnd,
    /// Ends the switch of a topic when the first of its partitions has reported its reset.
    MirrorSwitchesAtFirstReset,
    /// `promote` and `reverse` do not wait for the source's open transactions.
    MirrorPromotesOpenTransactions,
    /// They do not wait for the groups' offsets.
    MirrorPromotesWithoutOffsets,
    /// Elects a replica that is not in sync although unclean elections are off.
    ControllerElectsOutOfSync,
    /// Leaves a fenced broker among the in-sync replicas.
    ControllerKeepsFencedInSync,
    /// Accepts an in-sync set that was proposed for an older partition epoch.
    ControllerIgnoresPartitionEpoch,
    /// Treats a replica as in sync although its broker has restarted (KIP-903).
    ControllerIgnoresReplicaEpoch,
    /// Lets a fenced broker join the in-sync replicas.
    ControllerAdmitsFenced,
    /// Keeps a broker eligible to lead after a restart that lost records.
    ControllerTrustsUncleanRestart,
    /// Keeps eligible leaders although enough replicas are in sync again.
    ControllerKeepsEligibleLeaders,
    /// Hands out a block of producer ids without writing a metadata record.
    ControllerReusesProducerIds,
    /// Gives a new incarnation of a broker the epoch of the old one.
    ControllerKeepsBrokerEpoch,
    /// Ends a reassignment before the new replicas are in sync.
    ControllerEndsReassignmentEarly,
    /// Never fences a broker that died during a controller failover (KAFKA-18138).
    ControllerForgetsSessions,
    /// Leaves eligible leaders out of snapshots.
    ControllerSnapshotDropsEligible,
    /// Registers a second process under the id of a running broker.
    ControllerReplacesLiveBroker,
    /// Writes no features if an earlier controller was deposed before it wrote them (KAFKA-20839).
    ControllerSkipsBootstrap,
}

#[cfg(feature = "planted")]
mod switch {
    use core::cell::Cell;

    use super::Bug;

    std::thread_local! {
        static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Switches one bug on, or all off, for this thread.
    pub fn plant(bug: Option<Bug>) {
        PLANTED.set(bug);
    }

    /// Whether `bug` is switched on.
    pub fn planted(bug: Bug) -> bool {
        PLANTED.get() == Some(bug)
    }
}

#[cfg(feature = "planted")]
pub use switch::{plant, planted};

/// Always false, because this build has no planted bugs.
#[cfg(not(feature = "planted"))]
#[inline(always)]
pub const fn planted(_bug: Bug) -> bool {
    false
}

//! Bugs planted on purpose, so that the simulator proves it would find them. Outside of the
//! `simulation` feature every question is answered `false` at compile time.

macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident),* $(,)?) => {
        /// A bug that one test build can switch on. Each is caught by a property of `sim/check/`,
        /// except `Quorum*` and `Controller*`, which the unit tests of those modules catch.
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
    /// Acknowledges a batch that is durable here and missing on other replicas.
    AcknowledgeUnreplicated,
    /// Does the same for the retry of a batch.
    AnswerDuplicateUnreplicated,
    /// Lets a read go on to the durable end.
    ReadUnreplicated,
    /// Compacts up to the durable end.
    CompactUnreplicated,
    /// Ends the loading of a coordinator at the high watermark, which lags on a new leader.
    LoadToHighWatermark,
    /// Takes a gap in a follower's offsets for lost records at a restart.
    RefuseGaps,
    /// Replays entries of the write-ahead log that precede a truncation.
    ReplayTruncated,
    /// Shortens segments before the write-ahead log has the truncation.
    ShortenBeforeCommit,
    /// Does not sync the files and names that a truncation changes.
    ShortenUnsynced,
    /// Remembers the sequences of truncated batches.
    KeepTruncatedProducers,
    /// Acknowledges appends before their commit is durable.
    AcknowledgeBeforeCommit,
    /// Recycles a WAL file before the segments it covers are synced.
    RecycleBeforeSync,
    /// Keeps neither the record nor the WAL files of a partition that has gone to another shard.
    ForgetTransferredPartition,
    /// Tells the source of a transfer to forget the partition before a checkpoint has its state.
    ReleaseTransferEarly,
    /// Sends new questions ahead of those that waited for a transfer.
    OvertakeHeldQuestions,
    /// Recycles one WAL file too many.
    RecycleOffByOne,
    /// Writes every checkpoint into the same slot, so that a torn one leaves none.
    OverwriteSlot,
    /// Believes the bytes that a segment file has above the checkpoint.
    BelieveSegment,
    /// Gives up a chunk that has not been written to its segment.
    ReleaseUnwrittenChunk,
    /// Counts written bytes as synced.
    CountUnsynced,
    /// Forgets that a block which is rewritten has to stand in the write-ahead log.
    ForgetCarriedBlock,
    /// Never lets a held segment be written again.
    ForgetRelease,
    /// Believes index entries behind what is known to be synced.
    TrustIndex,
    /// Does not sync the directory in which a WAL file was made.
    ForgetWalDirectory,
    /// Does not sync the directory in which a segment was made.
    ForgetPartitionDirectory,
    /// Does not sync the directory in which a metadata snapshot was renamed.
    ForgetSnapshotDirectory,
    /// Goes on with an older metadata snapshot where the newest is damaged.
    BelieveOldSnapshot,
    /// Forgets the producers at a restart.
    LoseProducers,
    /// Answers a duplicate before the original's commit.
    AnswerDuplicateEarly,
    /// Applies WAL entries by the partition's number, whatever their topic's id.
    IgnoreTopicId,
    /// Does not look at the CRC of the records in a commit.
    SkipCrc,
    /// Sorts carried blocks before the appends that they hold.
    SortCarriedFirst,
    /// Lets a checkpoint begin before every partition is back.
    CheckpointBeforeRecovery,
    /// Removes the write-ahead logs of earlier lives before all shards have drained them.
    DropWalBeforeDrain,
    /// Shows consumers what was appended instead of what is durable.
    ShowLogEnd,
    /// Skips the last record of a batch when it looks an offset up.
    LookUpOffByOne,
    /// Decides a metadata command before its commit.
    DecideBeforeCommit,
    /// Appends whatever memory the tails hold.
    IgnoreMemory,
    /// Never tells appends that wait for room that there is some.
    ForgetRoom,
    /// Removes segments before the log start offset that passed them is durable.
    RemoveBeforeLogStart,
    /// Keeps no record of a key that has newer ones, not even the newest.
    DropLatest,
    /// Passes over a batch for who reads from an offset that compaction has removed.
    SkipBehindGap,
    /// Puts compacted segments in place before they are on disk.
    SwapUnsynced,
    /// Forgets at a restart that compacted segments were about to take their place.
    ForgetSwap,
    /// Forgets at a restart how the log start offset moved since the last checkpoint.
    ForgetLogStart,
    /// Says that a log starts where its first segment does.
    ListSegmentStart,
    /// Lets what says that a key is deleted go before the records that it deletes.
    ExpireUnseen,
    /// Forgets what partitions need whose log directory has failed.
    ForgetOffline,
    /// Makes a log directory that is missing anew.
    MakeMissingDirectory,
    /// Answers a commit of offsets before it is durable.
    AnswerOffsetsEarly,
    /// Shows committed offsets before they are durable.
    ShowOffsetsEarly,
    /// Takes commits of members that the group has gone on without.
    AcceptFencedCommit,
    /// Commits the offset behind the one that a member sends.
    CommitOneMore,
    /// Forgets committed offsets at a restart.
    ForgetOffsets,
    /// Takes groups for loaded when the first piece of their partition has been read.
    LoadFirstPiece,
    /// Assigns partitions that other members have not given up.
    AssignTaken,
    /// Keeps members whose sessions have ended.
    KeepDeadMembers,
    /// Moves a partition to another log directory before its copy there is on disk.
    MoveUnsynced,
    /// Forgets what was appended while a partition was copied to another log directory.
    MoveWithoutRest,
    /// Logs that appends are in their segment which went past the write-ahead log, before they are.
    LogUnsynced,
    /// Forgets the bytes behind the last whole block of such appends.
    ForgetRestOfGroup,
    /// Deletes by the wall clock, whoever has set it.
    BelieveClock,
    /// Appends small batches before large ones that came first and are still being compressed.
    OvertakeJobs,
    /// Answers a request before earlier ones of its connection have written what it reads.
    ReadBeforeWrites,
    /// Takes the high watermark for the last stable offset.
    StableIsHighWatermark,
    /// Moves the last stable offset past a marker that a crash or an election may still take.
    StableBeforeMarker,
    /// Forgets open transactions at a restart.
    ForgetOpenTransactions,
    /// Forgets the aborted transactions of the newest segments at a restart.
    ForgetAbortedAtRestart,
    /// Forgets the aborted transactions of a segment when it is sealed.
    LoseAbortedAtRoll,
    /// Also lists the aborted transaction whose marker precedes the fetch offset.
    AbortedOffByOne,
    /// Looks for aborted transactions only in the segment that is read.
    AbortedOfOneSegment,
    /// Lets a marker of an old producer epoch end the next transaction.
    AcceptOldMarker,
    /// Appends transactional batches of a fenced producer epoch.
    AcceptOldEpochData,
    /// Opens a transaction without asking the coordinator.
    SkipVerification,
    /// Relies on a verification that a marker has outdated.
    AcceptStaleGuard,
    /// Expires a producer that has an open transaction.
    EvictOpenProducer,
    /// Compacts records of open transactions.
    CompactPastStable,
    /// Compacts a marker away while its transaction still has records.
    DropMarkerEarly,
    /// Lets aborted records replace committed ones in a compaction.
    AbortedKeysInMap,
    /// Keeps aborted records in a compaction, which removes their index.
    KeepAbortedInCompaction,
    /// Acknowledges transactional batches before they are durable.
    TransactionFromMemory,
    /// Answers EndTxn before the decision is durable.
    EndBeforePrepare,
    /// Completes a transaction before its last marker is written.
    CompleteBeforeMarkers,
    /// Does not resume the markers of decided transactions after a restart.
    ForgetMarkers,
    /// Lets the producer epoch overflow without a new producer id.
    KeepExhaustedId,
    /// Shows group offsets of an open transaction.
    ShowPendingOffsets,
    /// Forgets group offsets of open transactions when a group is loaded.
    LosePendingOffsets,
    /// Lets a transactional offset commit replace a later plain one.
    OlderCommitWins,
    /// Commits the group offsets of an aborted transaction.
    CommitAbortedOffsets,
    /// Answers a consumer that requires stable offsets while a transaction has newer ones.
    IgnoreRequireStable,
    /// Confirms a partition of a transaction before the coordinator's record is committed.
    VerifyBeforeCommit,
    /// Leaves transactions open after their timeout.
    NeverTimeOut,
    /// Gives a new instance of a producer the epoch of the old one.
    InitKeepsEpoch,
    /// A vote is answered before it is on disk.
    QuorumVoteNotStored,
    /// A voter grants a second candidate of one epoch.
    QuorumVotesTwice,
    /// A vote ignores the candidate's log.
    QuorumVotesForStaleLog,
    /// A restarted leader leads on in its old epoch.
    QuorumLeadsAfterRestart,
    /// A leader counts its own unsynced records.
    QuorumCommitsUnsynced,
    /// A follower fetches before its log is synced.
    QuorumFetchesUnsynced,
    /// The high watermark moves before a record of the leader's epoch has a majority.
    QuorumCommitsOldEpoch,
    /// A leader without a majority stays (KAFKA-15489).
    QuorumNeverResigns,
    /// A leader ignores the last fetched epoch.
    QuorumIgnoresDivergence,
    /// A truncation does not reach the disk.
    QuorumTruncatesInMemory,
    /// A truncated voter set stays in force.
    QuorumKeepsTruncatedVoters,
    /// A voter change begins before the previous one is committed.
    QuorumOverlapsVoterChanges,
    /// A leader that removed itself counts for the majority.
    QuorumCountsRemovedLeader,
    /// An emptied disk counts as the old voter.
    QuorumIgnoresDirectoryId,
    /// A removed voter adds itself again (KAFKA-19850).
    QuorumRejoinsAfterRemoval,
    /// A node founds before all named nodes have answered.
    QuorumFoundsWithoutAll,
    /// A late pre-vote counts as a vote.
    QuorumCountsPreVotes,
    /// A snapshot holds the latest voter set instead of the one at its offset.
    QuorumSnapshotsLatestVoters,
    /// A start keeps a log that a fetched snapshot has replaced.
    QuorumKeepsLogBeforeSnapshot,
    /// A start takes the log that it read for synced.
    QuorumSkipsSyncAtStart,
    /// A follower whose joining is pending does not hold the high watermark back.
    HighWatermarkIgnoresJoiner,
    /// A follower stops counting before the controller has removed it.
    ShrinkBeforeController,
    /// A follower joins the in-sync set without all committed records.
    JoinBelowHighWatermark,
    /// The offset of a diverging fetch counts as replicated (KAFKA-13141).
    CountDivergingFetch,
    /// A follower fetches on before its own commit.
    FetchBeforeCommit,
    /// A follower does not name the epoch of its last batch.
    IgnoreDivergence,
    /// A new follower cuts its log at its high watermark, as before KIP-101.
    TruncateToHighWatermark,
    /// A response to a fetch of an earlier leader epoch is applied (KAFKA-18991).
    AcceptStaleFetch,
    /// A new leader takes its log end for its followers' position.
    AssumeFollowersCaughtUp,
    /// acks=all is accepted and acknowledged below min.insync.replicas.
    AdvanceBelowMinInSync,
    /// A deposed leader acknowledges its waiting producers.
    KeepWaitingProducers,
    /// A follower accepts a client's batch.
    AppendOnFollower,
    /// A follower takes its log end for the high watermark.
    FollowerShowsLogEnd,
    /// After a restart the high watermark is the log end.
    RestartAtLogEnd,
    /// A start replays the entries of a replica that was removed.
    ReviveRemovedReplica,
    /// A follower below its leader's log start never catches up.
    NeverBeginAnew,
    /// A new leader reports a latest offset below one reported before (KIP-207).
    ListOffsetsTooEarly,
    /// A stranded leader accepts acks=1.
    LeadWithoutSession,
    /// A leader without a session refuses acks=1 although its followers fetch.
    RefuseWithoutSession,
    /// The batch behind a retriable refusal gets OUT_OF_ORDER_SEQUENCE_NUMBER.
    RefuseSequenceBehindRetry,
    /// A leader on a full disk keeps its partitions.
    LeadOnFullDisk,
    /// A failed AlterPartition is not sent again.
    ForgetInSyncRetry,
    /// A lagging follower stays in the in-sync set.
    NeverShrink,
    /// A follower writes its current leader epoch into fetched batches.
    StampFollowerEpoch,
    /// Projects a cluster image that is older than the node's own registration.
    ProjectBeforeRegistration,
    /// Keeps a coordinator after its partition's leader epoch has changed.
    CoordinateAsFollower,
    /// The controller answers before its records are committed.
    AnswerBeforeMetadataCommit,
    /// Takes a marker for another node as written when the call fails.
    ForgetRemoteMarker,
    /// Hands a block of producer ids out twice.
    ReuseProducerIdBlock,
    /// A node that is marked as restored stays eligible to lead.
    TrustRestoredDisk,
    /// Finds a damaged batch, and leaves it.
    NeverRepair,
    /// Elects a replica that is not in sync although unclean elections are off.
    ControllerElectsOutOfSync,
    /// Leaves a fenced broker among the in-sync replicas.
    ControllerKeepsFencedInSync,
    /// Accepts in-sync replicas that were proposed for an older partition epoch.
    ControllerIgnoresPartitionEpoch,
    /// Takes a replica for in sync although its broker has restarted since (KIP-903).
    ControllerIgnoresReplicaEpoch,
    /// Lets a fenced broker join the in-sync replicas.
    ControllerAdmitsFenced,
    /// Keeps a broker eligible to lead after a restart that lost records.
    ControllerTrustsUncleanRestart,
    /// Keeps eligible leaders although enough replicas are in sync again.
    ControllerKeepsEligibleLeaders,
    /// Hands out a block of producer ids without a record of it.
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

#[cfg(feature = "simulation")]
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

#[cfg(feature = "simulation")]
pub use switch::{plant, planted};

/// Whether `bug` is switched on: never, in this build.
#[cfg(not(feature = "simulation"))]
#[inline(always)]
pub const fn planted(_bug: Bug) -> bool {
    false
}

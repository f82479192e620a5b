//! Counts which kinds of faults and protocol steps occurred: one that never does is a hole in the simulation.

use std::collections::BTreeMap;

use super::{
    checks::Checks,
    history::{AddVerdict, Event, LedgerState, LedgerValue, Listed, ReadVerdict},
};

macro_rules! kinds {
    ($($name:ident: $text:literal,)*) => {
        /// A kind of fault, or of protocol step.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Seen { $($name,)* }

        impl Seen {
            /// All of them.
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)*];

            /// The kind in words.
            pub(crate) fn name(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }
        }
    };
}

kinds! {
    // Faults of processes and disks.
    BookieKilled: "bookie killed (kill -9)",
    PowerCut: "power cut",
    UnsyncedLost: "power cut that lost unsynced bytes",
    Torn: "power cut that tore unsynced bytes",
    BookieRestarted: "bookie restarted on its disk",
    EndedByItself: "bookie ended by a failed write or sync (D3)",
    CrashPoint: "bookie ended between two durable steps",
    StartFailed: "bookie did not start at once",
    DiskWiped: "disk replaced by an empty one (D7)",
    Damage: "bit flipped, reads failed or file lost",
    RunLost: "run lost while every ledger was whole (D15)",
    DiskFull: "disk full",
    DiskSlow: "disk whose syncs take seconds (D16)",
    DiskHung: "disk hung for a while (D16)",
    DiskHungForGood: "disk hung for good, under a bookie that lives (D16)",
    NoDescriptors: "disk refused to open files",
    ClockJump: "wall clock jumped",
    ClientKilled: "client or owner killed",
    ClientPaused: "client paused and resumed",
    // Faults of the network.
    CutBoth: "link cut",
    CutAnswers: "link cut one way",
    Isolated: "client cut from all bookies",
    RequestLost: "request lost",
    AnswerLost: "answer lost",
    Repeated: "request repeated",
    Reordered: "request reordered",
    Delayed: "message delayed",
    OldAddress: "request reached a new bookie behind an old address (T7)",
    // Faults of the store.
    StoreCut: "client cut from the store",
    BookieStoreCut: "bookie cut from the store",
    StoreUnavailable: "store call refused",
    TxnUnknown: "transaction of unknown outcome",
    TxnLandedLate: "transaction committed after its caller got unknown (T49)",
    TxnOwnNonce: "repeat of a transaction conflicted with its own earlier try (MD3)",
    // The protocol, bookies.
    FencedAdd: "plain add refused after a fence",
    FencedHeldAdd: "plain add of a held entry refused after a fence (T52)",
    ReadOnlyAdd: "add refused READ_ONLY",
    NoSpaceAdd: "add refused NO_SPACE",
    LimboAnswer: "answer from limbo (D8)",
    DamagedAnswer: "answer of a damaged copy (D9)",
    ExplicitNo: "explicit no to a recoverer",
    WrongIncarnation: "request refused for its incarnation",
    // The protocol, ledgers.
    VacantSlot: "ledger created with a vacant slot (W0)",
    VacancyFilled: "vacant slot filled by an ensemble change",
    EnsembleChanged: "ensemble change committed, fragment appended (EC3)",
    FragmentReplaced: "ensemble change committed, last fragment replaced (EC3)",
    FragmentDropped: "close dropped a fragment beyond the end (R7)",
    WriterClosed: "ledger closed by its writer",
    WriterLost: "close of a writer lost to a recovery",
    RecoveryClosed: "ledger closed by recovery",
    RecoveryPrivate: "recovery closed with a private fragment (R5)",
    RecoverySuperseded: "recovery superseded by another nonce (R1)",
    RecoveryAborted: "recovery that could not decide (R3)",
    WriteBack: "write-back to a bookie that lacked the entry (R4)",
    MemoryShort: "writers of one client short of memory (W5)",
    LacSent: "LAC sent by WRITE_LAC",
    TailRead: "tail read of an Open ledger",
    ListedShort: "ledger listed as under-replicated",
    // The protocol, auto-recovery and GC.
    Unlisted: "ledger unlisted as whole again (A2)",
    SlotMoved: "slot of a closed ledger given to another bookie (A2)",
    SlotFilled: "vacant slot of a closed ledger filled by a copy (A2)",
    FinalMoved: "slot of a final fragment of an open ledger changed (A2)",
    HelperFenced: "listed ledger without an owner fenced for repair (A3)",
    LostDeclared: "incarnation declared lost (A1, D7)",
    HungLost: "incarnation declared lost while its disk hangs (A1)",
    LostForgotten: "incarnation not called lost any more (A1)",
    Vanished: "bookie lost for good",
    Drained: "bookie drained, its cookie removed (DC1)",
    LedgerDeleted: "closed ledger deleted",
    LedgerRemoved: "key of a deleted ledger removed",
    DroppedDeleted: "deleted ledger dropped by a bookie (G1)",
    DroppedMoved: "copy that moved away dropped by a bookie (G1)",
    CopyCameBack: "copy made where an earlier one was dropped (T51)",
    Upgraded: "feature level raised while bookies served (U2)",
    EntriesMoved: "entries moved from journal files to runs",
    // A lost metadata store.
    Salvaged: "ledgers that a restored store did not know brought back (G5)",
    SalvageUnsure: "restore that waited for unsure bookies (G5)",
    RestoredWithout: "store restored while a bookie was away (G4)",
    RollbackRefused: "store that was rolled back to a snapshot refused (G6)",
    SuddenRollbackRefused: "store refused that lacks only uncounted changes (G6)",
    ObjectDamaged: "object damaged while bookies have its ledger (X3)",
    RestoredAfterGc: "backup restored that names ledgers which bookies have dropped (G5)",
    RestoredUnknownEnd: "segment restored whose end no bookie knows (G5)",
    RestoredCompacted: "compacted topic restored whose log is trimmed (G5)",
    RestoredInLimbo: "store restored with one bookie in limbo and another away (D8)",
    // Brokers that watch each other.
    RevokedCrashed: "lease of a crashed broker revoked (O5)",
    RevokedAlive: "lease of a broker behind a firewall revoked (O5)",
    BrokerFrozen: "broker frozen, with its connections open (O5)",
    DetectorsPaused: "failure detectors paused (O5)",
    BrokersDeaf: "two brokers that do not hear each other (O5)",
    // The protocol, segments.
    Takeover: "segment taken over",
    TakeoverOfOpen: "segment taken over from an owner with open ledgers (TK1)",
    OwnerFenced: "owner fenced",
    OwnerClosed: "owner closed cleanly",
    PublishIndeterminate: "publish of unknown outcome",
    BatchRepeated: "batch sent again",
    Duplicate: "batch answered as duplicate",
    OutOfSequence: "batch refused out of sequence (DD5)",
    DataRoll: "data ledger rolled (M2)",
    Chapter: "old ledgers of a segment in an index ledger (M6)",
    LogRoll: "cursor-log ledger rolled",
    LogTrimmed: "superseded cursor-log ledger deleted (C4)",
    Settled: "settle confirmed",
    SettleIndeterminate: "settle of unknown outcome",
    Provisional: "claims of an owner provisional (O3)",
    PublishedProvisional: "publish acknowledged while provisional (O3)",
    SettledProvisional: "settle confirmed while provisional (O3)",
    FencedProvisional: "owner ended while provisional (O3)",
    TakenProvisional: "segment taken from an owner while provisional (O3)",
    StaleOwnerAnswered: "superseded owner still held by callers",
    // The protocol, dispatchers.
    FailuresRestored: "dispatcher began with attempts that had ended (L1)",
    LeasesRestored: "dispatcher began with leases of an earlier owner (L2, L4)",
    LeasesHandedOver: "lease table written at a clean end (L4)",
    ClaimGranted: "handle of an earlier stream counted (L4)",
    Revoked: "messages revoked",
    Suspected: "messages of a lost consumer became suspects (L7)",
    LettersBatched: "dead letters copied in one batch",
    RejectWaits: "reject refused: as many dead letters as may wait do",
    RecordFailed: "record of a dispatcher not durable",
    RecordFull: "ended attempts that took more than one record",
    HeldByOrder: "messages held up by an earlier one that waits",
    AcceptedUpTo: "accepted up to a message that was accepted before",
    HolesRestored: "dispatcher began with as many holes as the cursor may have",
    DispatchQuiet: "dispatcher had nothing to do",
    // Applications: the features of a subscription.
    AppExclusive: "application on an exclusive subscription",
    AppFailover: "application on a failover subscription",
    AppShared: "application on a shared subscription",
    AppKeyShared: "application on a key-shared subscription",
    AppDelays: "application with delayed messages",
    AppBackoff: "application with a backoff",
    AppAttempts: "application with a limit of attempts",
    AppTtl: "application with a TTL",
    AppQuota: "application with a backlog quota",
    AppCompaction: "application with compaction",
    AppSeek: "application with a seek",
    AppReplay: "application with a replay",
    AppFilter: "application with a filter",
    AppPriorities: "application with priorities",
    AppSubscriptionTtl: "application with a subscription's TTL",
    AppLengthLimit: "application with a length limit",
    // Applications: what happened.
    AppFiltered: "messages settled by a filter",
    AppTtlRanOut: "messages expired by their own TTL or their subscription's",
    AppOverflowed: "messages removed by a length limit",
    AppCrashed: "worker crashed by a poison message, with prefetched messages",
    AppIsolated: "worker reported the start of an isolated suspect (L7)",
    AppKilled: "worker killed in a deploy, with prefetched messages",
    AppLeft: "worker shut down gracefully, with prefetched messages",
    AppResumed: "worker kept its messages over a restart of the broker",
    AppRevoked: "messages of a worker revoked",
    AppDeadLetter: "dead letter read",
    AppReplayed: "dead letters replayed",
    AppExpired: "messages of a subscription expired or evicted",
    AppSendRefused: "send refused by the backlog quota or a length limit",
    AppViewRead: "table read from a compacted view",
    AppBrokerRestarted: "broker restarted under an application",
    // Kafka clients.
    KafkaClassic: "Kafka group of the classic protocol",
    KafkaConsumer: "Kafka group of the protocol of KIP-848",
    KafkaRetried: "Kafka batches sent again",
    KafkaLeft: "Kafka member left its group",
    KafkaCrashed: "Kafka member crashed",
    KafkaFenced: "commit of an outdated Kafka member refused",
    KafkaOutOfRange: "Kafka member's position deleted or expired",
    KafkaBrokerStopped: "broker stopped under Kafka clients",
    KafkaBrokerKilled: "broker killed under Kafka clients",
    // Transactions: faults.
    CallLate: "call arrived seconds late",
    CallAnswerLate: "answer to a call arrived seconds late",
    CallLost: "call lost",
    CallAnswerLost: "answer to a call lost",
    CallRepeated: "Marker, Join or Resolve repeated later",
    HeldByCut: "bytes held up until after a cut",
    TxnBrokerKilled: "broker killed under transactions",
    TxnBrokerStopped: "broker stopped under transactions",
    TxnBrokerDrained: "broker drained under transactions",
    TxnBrokerIsolated: "broker cut off from the store under transactions",
    TxnDisksFull: "disks nearly full under transactions",
    TxnQuotaFull: "backlog quota exceeded under transactions",
    TxnRestored: "store restored under transactions",
    TxnOutage: "transaction committed without the store",
    TxnAbandoned: "transaction abandoned by its client",
    // Transactions: what happened.
    MarkerAtFencedOwner: "marker refused by an owner that was cut off",
    ResolveAtFencedOwner: "outcome withheld by a coordinator that was cut off",
    JoinRefused: "Join refused",
    ResolvedCommitted: "participant asked, and learned of a commit",
    ResolvedAborted: "participant asked, and learned of an abort",
    ResolvedOpen: "participant asked about an undecided transaction",
    TxnCommitted: "native transaction committed",
    TxnAborted: "native transaction aborted",
    TxnCommitRefused: "commit refused after a timeout, fencing or takeover",
    TxnAbortedByOther: "transaction aborted by the administrator",
    TxnFenced: "native holder of a transactional id fenced",
    TxnNotOpen: "send or ack refused after its transaction's end",
    TxnForgotten: "outcome of a transaction forgotten",
    TxnNamedRefused: "named producer refused in a transaction",
    TxnStreamed: "batch of a transaction sent on a stream",
    TxnAcked: "ack in a transaction",
    TxnAckRefused: "ack in a transaction refused",
    TxnHeldReaders: "last stable offset below the log end",
    TxnSought: "subscription moved back over transactions",
    TxnCompacted: "transactions read from a compacted view",
    TxnOffloaded: "transactions offloaded",
    TxnKafkaCommitted: "Kafka transaction committed",
    TxnKafkaAborted: "Kafka transaction aborted",
    TxnKafkaEpochEnded: "Kafka transaction ended together with its epoch",
    TxnKafkaFenced: "transactional Kafka producer fenced",
    TxnOffsetCommitted: "offset committed in a Kafka transaction",
    TxnOffsetUnstable: "stable offset fetch met a pending commit",
    JoinOvertaken: "answer to a Join held back until after its marker",
    CommitOvertaken: "offset commit held back until after the read of a successor",
    TxnAbortRound: "round of many aborts",
    // Splits.
    SplitMade: "segment split under load",
    SplitRerouted: "batch refused after a split, and routed again",
    SplitSought: "ordered subscription of a split topic moved back",
    SplitRestored: "metadata store restored after splits",
    // Workers.
    WorkMixed: "workers beside a consumer on Consume",
    WorkBatch: "batch handler started with several jobs",
    WorkReturned: "job returned before its start",
    WorkResumed: "worker resumed with started jobs",
    WorkSentAway: "worker sent away by its entry broker",
    WorkLeft: "worker shut down gracefully",
    WorkKilled: "worker killed",
    WorkCrashed: "worker crashed by a job",
    WorkOverdue: "handler outlasted its processing time",
    WorkFrozen: "worker frozen with jobs",
    WorkAlone: "job run alone",
    WorkDeadLetter: "job dead-lettered",
    WorkResent: "message of a named Send sent again after a split",
    // Half messages.
    HalfCommitted: "half message committed",
    HalfCommitRefused: "commit of a half message refused after a rollback",
    HalfDeadLettered: "half message dead-lettered, and committed by the operator",
    // Partitions.
    CutFromStore: "broker cut off from the store for 30 s or more",
    CutFromBookies: "broker cut off from bookies for 30 s or more",
    CutFromBrokers: "broker cut off from other brokers for 30 s or more",
    CutFromCluster: "broker cut off from everything but its clients",
    CutFromAll: "broker cut off from everything, with its clients",
    CutFromProducers: "broker cut off from transactional producers alone (TX18)",
    CutOneWay: "broker cut off in one direction",
    StoreDown: "store down for every broker",
    BookiesDown: "bookies down for every broker",
    LeasesEnded: "leases of all brokers revoked (T26)",
    SteppedAside: "broker stepped aside, and closed its connections (O8)",
    PurgeRepeated: "purge repeated at another broker",
    // Mirrors.
    MirrorCallLate: "call between clusters late",
    MirrorCallLost: "call between clusters lost",
    MirrorCallRepeated: "call between clusters repeated",
    MirrorLinkCut: "link between clusters cut during a procedure",
    MirrorSegmentStuck: "copy of one segment stuck",
    MirrorKilledInPairing: "broker killed while a mirror is created",
    MirrorKilledInRound: "broker killed while a mirror copies",
    MirrorKilledInSwitch: "broker killed during a switch",
    MirrorKilledInCancel: "broker killed during a cancelled switch",
    MirrorKilledInForce: "broker killed during a forced promotion",
    MirrorKilledInFailBack: "broker killed during a fail-back",
    MirrorStandbyRestarted: "standby restarted without its source",
    MirrorCancelLost: "switch committed before its cancel",
    MirrorCancelLate: "cancel of a switch repeated later",
    MirrorTailSaved: "tail saved by a fail-back",
    MirrorRepublished: "tail published again",
    // Diskless topics.
    StagingReferenced: "reference to a staging object on a bookie",
    StagingRefused: "request for a staging object refused",
    StagingSlow: "request for a staging object slow",
    StagingAnswerLost: "upload done without an answer",
    StagingUploadLate: "upload done after its failure",
    StagingDeleteLate: "collector frozen before a deletion",
    StagingStoreDown: "object store down",
    StagingGenerationFrozen: "brokers with an outdated generation",
    StagingPinLate: "pin late by several generations (DL3)",
    StagingRestored: "metadata store restored beside staging objects (DL4)",
    DisklessTurnedOff: "diskless policy turned off under load",
    // AMQP exchanges.
    RoutedMessageConfirmed: "message routed by a new binding and confirmed",
    BindingWaited: "binding answered only after a broker's lease",
    ExclusiveQueueLost: "running broker that was evicted or stepped aside lost its exclusive queues",
}

/// The number of times that each kind was seen.
#[derive(Clone, Debug, Default)]
pub(crate) struct Coverage(BTreeMap<Seen, u64>);

impl Coverage {
    /// Counts one occurrence.
    pub(crate) fn saw(&mut self, kind: Seen) {
        *self.0.entry(kind).or_default() += 1;
    }

    /// Adds the counts of another run.
    pub(crate) fn add(&mut self, other: &Self) {
        for (kind, count) in &other.0 {
            *self.0.entry(*kind).or_default() += count;
        }
    }

    /// Kinds that never occurred.
    pub(crate) fn missing(&self) -> Vec<&'static str> {
        let wanted = Seen::ALL.iter();
        wanted.filter(|kind| !self.0.contains_key(kind)).map(|kind| kind.name()).collect()
    }

    /// One line for each kind.
    pub(crate) fn table(&self) -> String {
        let line = |kind: &Seen| {
            format!("{:>9} {}\n", self.0.get(kind).copied().unwrap_or(0), kind.name())
        };
        Seen::ALL.iter().map(line).collect()
    }

    /// Counts what an event shows, by itself or compared with `before`.
    pub(crate) fn observe(&mut self, event: &Event, before: &Checks) {
        match event {
            Event::LedgerPut { ledger, value, .. } => {
                self.ledger_step(before.ledgers.value(*ledger), value)
            }
            Event::ListPut { segment, data, log, .. } => {
                let (old_data, old_log) = before.segments.listed(*segment);
                self.list_step(old_data, data, Seen::DataRoll);
                self.list_step(old_log, log, Seen::LogRoll);
            }
            Event::AddAnswered {
                at,
                ledger,
                entry,
                recovery: false,
                verdict: AddVerdict::Fenced,
                ..
            } => {
                self.saw(Seen::FencedAdd);
                if before.bookies.has_confirmed(*at, *ledger, *entry) {
                    self.saw(Seen::FencedHeldAdd);
                }
            }
            Event::AddAnswered {
                at,
                ledger,
                entry,
                recovery: true,
                verdict: AddVerdict::Ok,
                ..
            } if !before.bookies.has_confirmed(*at, *ledger, *entry) => {
                self.saw(Seen::WriteBack);
            }
            Event::AddAnswered { at, ledger, recovery: true, verdict: AddVerdict::Ok, .. }
                if before.copies.has_dropped(*at, *ledger) =>
            {
                self.saw(Seen::CopyCameBack);
            }
            Event::EntryAnswered { fence: true, verdict: ReadVerdict::Absent, .. } => {
                self.saw(Seen::ExplicitNo)
            }
            Event::Listing { listed: false, .. } => self.saw(Seen::Unlisted),
            Event::LostKey { at, there } => {
                if *there && before.hung_disks.hangs(*at) {
                    self.saw(Seen::HungLost);
                }
                self.saw(if *there { Seen::LostDeclared } else { Seen::LostForgotten });
            }
            Event::RecoveryBegun { ledger, epoch: 0 } if before.copies.is_listed(*ledger) => {
                self.saw(Seen::HelperFenced);
            }
            Event::CookieGone { .. } => self.saw(Seen::Drained),
            Event::LedgerRemoved { .. } => self.saw(Seen::LedgerRemoved),
            Event::Dropped { ledger, .. } => {
                let deleted = |value: &LedgerValue| value.state == LedgerState::Deleted;
                let deleted = before.ledgers.value(*ledger).is_some_and(deleted);
                self.saw(if deleted { Seen::DroppedDeleted } else { Seen::DroppedMoved });
            }
            Event::WriteLacAsked { .. } => self.saw(Seen::LacSent),
            Event::Settled { .. } => self.saw(Seen::Settled),
            Event::Published { duplicate: true, .. } => self.saw(Seen::Duplicate),
            _ => {}
        }
    }

    fn list_step(&mut self, before: &[Listed], after: &[Listed], roll: Seen) {
        let last_open = |row: &[Listed]| row.last().filter(|listed| !listed.closed).copied();
        if let (Some(old), Some(new)) = (last_open(before), last_open(after)) {
            if old.ledger != new.ledger {
                self.saw(roll);
            }
            if roll == Seen::DataRoll && old == new {
                // Changed without a roll or close: another owner marked it for recovery.
                self.saw(Seen::TakeoverOfOpen);
            }
        }
        if roll == Seen::LogRoll
            && before.iter().any(|old| after.iter().all(|new| new.ledger != old.ledger))
        {
            self.saw(Seen::LogTrimmed);
        }
    }

    fn ledger_step(&mut self, before: Option<&LedgerValue>, after: &LedgerValue) {
        use LedgerState as S;
        let vacant = |value: &LedgerValue| {
            value.fragments.last().is_some_and(|(_, slots)| slots.contains(&0))
        };
        let Some(before) = before else {
            if vacant(after) {
                self.saw(Seen::VacantSlot);
            }
            return;
        };
        match (before.state, after.state) {
            (S::Open | S::InRecovery, S::Open | S::InRecovery)
                if before.fragments.len() == after.fragments.len()
                    && before.fragments.last() == after.fragments.last()
                    && before.fragments != after.fragments =>
            {
                self.saw(Seen::FinalMoved);
            }
            (S::Closed { .. }, S::Closed { .. }) => {
                let vacancies = |value: &LedgerValue| {
                    let slots = value.fragments.iter().flat_map(|(_, slots)| slots);
                    slots.filter(|at| **at == 0).count()
                };
                let filled = vacancies(after) < vacancies(before);
                self.saw(if filled { Seen::SlotFilled } else { Seen::SlotMoved });
            }
            (S::Closed { .. }, S::Deleted) => self.saw(Seen::LedgerDeleted),
            (S::Open, S::Open) => {
                let replaced = before.fragments.len() == after.fragments.len();
                self.saw(if replaced { Seen::FragmentReplaced } else { Seen::EnsembleChanged });
                if vacant(before) && !vacant(after) {
                    self.saw(Seen::VacancyFilled);
                }
            }
            (S::InRecovery, S::InRecovery) => self.saw(Seen::RecoverySuperseded),
            (S::Open, S::Closed { .. }) => self.saw(Seen::WriterClosed),
            (S::InRecovery, S::Closed { .. }) => {
                self.saw(Seen::RecoveryClosed);
                if after.fragments.iter().any(|fragment| !before.fragments.contains(fragment)) {
                    self.saw(Seen::RecoveryPrivate);
                }
            }
            _ => {}
        }
        let closed =
            matches!(after.state, S::Closed { .. }) && !matches!(before.state, S::Closed { .. });
        if closed && after.fragments.len() < before.fragments.len() {
            self.saw(Seen::FragmentDropped);
        }
    }
}

//! The feature level of every feature (U2). A node stores or sends a feature's data only from that level on, since an older node would
//! misread it.

macro_rules! features {
    ($($(#[$doc:meta])* $feature:ident = $level:literal,)*) => {
        /// A feature that older versions do not know. Each variant says what holds from its level on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Feature {
            $($(#[$doc])* $feature,)*
        }

        impl Feature {
            #[cfg(test)]
            const ALL: &[Self] = &[$(Self::$feature),*];

            /// The lowest feature level that has it.
            #[must_use]
            pub const fn level(self) -> u32 {
                match self {
                    $(Self::$feature => $level,)*
                }
            }
        }
    };
}

features! {
    /// Headers may repeat and need not be text.
    MoreHeaders = 2,
    /// Every version reads rows by file.
    RowsByFile = 3,
    /// Every version reads a ledger's header entry.
    HeaderEntries = 4,
    /// Every version finds ledgers in index ledgers (M6).
    IndexLedgers = 5,
    /// Every bookie says what it holds, and how new the store was.
    BookieInventory = 6,
    /// Every version reads rows for lost messages.
    LostRows = 6,
    /// Every broker authenticates itself.
    BrokerSignatures = 7,
    /// Owners know `sequences_have_gaps`; an older one would call an overtaken batch a duplicate.
    SequenceGaps = 8,
    /// Kafka's batches and commits are stored, and topics may have its partitioner.
    Kafka = 9,
    /// Dead letters can be listed, replayed and discarded.
    DeadLetterReplay = 10,
    /// A cursor's settled runs may take several records of a snapshot.
    ManyHoles = 10,
    /// Every node knows `user:TENANT/NAME`.
    TenantUsers = 10,
    /// Every node counts its changes, and retires the ids of the records that it removes.
    ConfirmedChanges = 11,
    /// Kafka's groups are stored with their members, and retention and compaction follow Kafka's rules.
    KafkaApplications = 11,
    /// Every bookie reads entries of the largest size.
    LargeEntries = 11,
    /// The log start is stored and follows the retention (M7).
    LogStart = 11,
    /// Servers know unawaited accepts and flushes.
    UnawaitedAccepts = 11,
    /// Transactions are stored. An older broker would deliver aborted messages.
    Transactions = 12,
    /// Pulsar's batches are stored, and its clients are served.
    Pulsar = 13,
    /// Schemas are stored.
    Schemas = 13,
    /// Filters, priorities, expiry and length limits are stored, and inboxes and AMQP clients are served. An older broker would ignore
    /// them.
    Queues = 14,
    /// Brokers report their load and bundles are pinned. An older broker would hand a pinned bundle back.
    LoadBalancing = 15,
    /// Half messages are stored. An older broker cannot read the names of their hidden topics.
    HalfMessages = 16,
    /// The cursor log has recalls.
    Recalls = 16,
    /// Segments are split, and a client knows splits. An older broker would erase a segment's parent and cut.
    Splits = 16,
    /// Active topics are stored, and all their segments work through an outage of the metadata store.
    ActiveTopics = 17,
    /// Every owner knows checker groups.
    CheckerGroups = 17,
    /// Every owner knows `NoteChosen`.
    ChosenSegments = 17,
    /// Every broker names its cluster in `CLUSTER_HEADER`, so clients can rely on it.
    ClusterHeader = 17,
    /// An owner that stops records the messages that a queue has delivered.
    DeliveredMessages = 17,
    /// The cursor log stores the index of due times (L6).
    DueIndex = 17,
    /// A new Kafka ACL entry reserves its transactional id.
    EnforcedAcls = 17,
    /// A Kafka producer can have one epoch for each transaction (KIP-890).
    EpochPerTransaction = 17,
    /// The expiry of a pull's lease can count as a failed attempt, which the logged lease then says.
    ExpiryCounts = 17,
    /// A filter may use `$key`, compare two headers, and be larger than before.
    ExtendedFilters = 17,
    /// Every owner serves the reads of a group that pulls by offset through any broker.
    GroupLogReads = 17,
    /// A cursor records where its group began.
    GroupStart = 17,
    /// A segment's owner says which clients would miss added partitions.
    GrowthCheck = 17,
    /// A transaction can end with its client.
    HeldTransactions = 17,
    /// An entry may be larger than 11.5 MiB.
    LargestEntries = 17,
    /// Every broker answers `InspectMessage`.
    MessageHistory = 17,
    /// A topic can be on standby, and its log can have gaps.
    Mirrors = 17,
    /// Object stores have markers.
    ObjectStoreMarkers = 17,
    /// A shared subscription can become key-shared on demand.
    OrderOnDemand = 17,
    /// Every broker takes the requests about many segments in one call.
    OwnerCallBatches = 17,
    /// The owner of segment 0 decides the deletion of a temporary subscription.
    OwnerDeletesUnused = 17,
    /// A subscription may cover only some segments.
    PartialSubscriptions = 17,
    /// No broker drops the passwords and secret keys of a user when it rewrites it.
    Passwords = 17,
    /// Grants can have the role `declare` and scopes with patterns, and RabbitMQ's permissions are stored.
    PatternGrants = 17,
    /// Every node reads policies of queues, delaying exchanges, and entries above 11.5 MiB.
    QueuePolicies = 17,
    /// A topic stores its default retention, and Kafka's retention sets no TTL or quota.
    RetentionRule = 17,
    /// Every node keeps rosters out of its backups.
    Rosters = 17,
    /// Messages can wait in a hidden topic until they are due.
    ScheduledMessages = 17,
    /// A schema can have Confluent's metadata and rules.
    SchemaExtensions = 17,
    /// A Pulsar batch stores how other readers get its schema id, and a subject stores its defaults.
    SchemaFraming = 17,
    /// Scopes store the settings of other brokers' admin APIs. An older broker would drop them when it rewrites a record.
    ScopeSettings = 17,
    /// The ledger list of an unloaded segment has its summary.
    SegmentSummaries = 17,
    /// `Send` routes by the layout that its caller names.
    SendLayout = 17,
    /// Every version can serve several disks (U2).
    SeveralDisks = 17,
    /// A topic's rules can bind the publishers of every protocol.
    StrictPublish = 17,
    /// Policies can limit a tenant's totals.
    TenantTotals = 17,
    /// Every owner serves a worker's feeds.
    Workers = 17,
    /// Every owner hears that a feed's worker is stalled.
    StalledWorkers = 18,
    /// Every broker keeps and applies Kafka's client quotas, the timeouts of consumer groups, and each partition's number of replicas.
    KafkaProvisioning = 18,
    /// Every owner can retry, dead-letter or skip one message.
    UnblockMessage = 18,
    /// Every broker judges Kafka's ACL entries as Kafka does, and knows users whose names have escapes.
    KafkaAuthorizer = 18,
    /// Every broker evaluates RabbitMQ's permissions and tags, and keeps the names of virtual hosts apart.
    RabbitmqAccess = 18,
    /// Every broker knows the role `operate`.
    OperateRole = 18,
    /// Every owner assigns keys by the ranges that consumers name.
    StickyKeys = 18,
    /// Every node knows the policies, roles and schema settings that have Pulsar's meaning.
    PulsarSettings = 18,
    /// Every version refuses the directory of a disk that its bookie has given up.
    LostDisks = 18,
    /// A subscription stores the TTLs that its older messages keep.
    EarlierTtls = 18,
    /// Every broker keeps the messages of a delaying exchange in its delay topic, and routes them when they are due.
    DelayTopics = 18,
    /// The jumps of brokers' clocks are stored.
    ClockJumps = 18,
    /// A bookie keeps the copies of a ledger whose replication lock exists, so a move may have it as its target (A5).
    LockedCopies = 18,
    /// A mirror stores the defaults of its source's brokers with each topic, and records the schemas that it has copied.
    MirroredLevels = 18,
    /// Every broker enforces and keeps the AMQP limits of virtual hosts and users, and RabbitMQ's global parameters are stored.
    AmqpLimits = 18,
    /// Every owner serves `Messages.Read`. An older one would ignore its filter, and read the log instead of the compacted view.
    ReadCalls = 18,
    /// Every owner takes a group's offsets for many segments in one request.
    DirectCommits = 18,
    /// An entry, and a payload between brokers, may be a reference to a staging object.
    Diskless = 18,
}

#[cfg(test)]
mod tests {
    use super::Feature;
    use crate::FEATURE_LEVEL;

    #[test]
    fn the_table_is_in_the_order_of_levels_and_this_version_has_every_feature() {
        assert!(Feature::ALL.is_sorted_by_key(|feature| feature.level()));
        assert!(Feature::ALL.iter().all(|feature| (2..=FEATURE_LEVEL).contains(&feature.level())));
    }
}

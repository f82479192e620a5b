//! Pairs each request to a segment's owner with the type of its reply. On the wire all replies are one [`SegmentReply`], and only this
//! table names its fields. A field that an older broker leaves unset reads as its default. The handlers are in `segments`.

use std::mem::take;

use bytes::Bytes;
use geminga_proto::{
    admin::v1 as admin,
    internal::{
        v1 as internal,
        v1::{HalfCall, SegmentReply, TransactionCall, segment_request::*},
    },
    storage::v1::Commit,
    v1::{Blocker, Delivery, OffsetRange, SegmentExplained},
};

/// A request that the owner of a segment answers with one reply.
pub trait OwnerCall: Clone + 'static {
    type Reply;
    fn into_verb(self) -> Verb;
    fn read_reply(wire: SegmentReply) -> Self::Reply;
    fn write_reply(&self, reply: Self::Reply, wire: &mut SegmentReply);
}

/// A row is `Verb(Request) => reply`, where `= field` is a field of [`SegmentReply`]. A reply with braces defines a struct.
macro_rules! owner_calls {
    (
        empty { $($empty:ident),* }
        field { $($verb:ident($call:ty) => $reply:ty = $field:ident $(.$unwrap:ident())?;)* }
        fields { $($variant:ident($request:ty) => $name:ident { $($part:ident: $type:ty = $source:ident),* })* }
    ) => {
        $(owner_calls!($empty($empty) => (), |_wire, _reply| {} {});)*
        $(owner_calls!($verb($call) => $reply, |wire, reply|
            { take(&mut wire.$field)$(.$unwrap())? } { wire.$field = reply.into(); });)*
        $(#[derive(Default)] pub struct $name { $(pub $part: $type),* }
        owner_calls!($variant($request) => $name, |wire, reply|
            { $name { $($part: take(&mut wire.$source)),* } } { $(wire.$source = reply.$part;)* });)*
    };
    ($verb:ident($call:ty) => $type:ty, |$wire:ident, $reply:ident| $read:block $write:block) => {
        impl OwnerCall for $call {
            type Reply = $type;
            fn into_verb(self) -> Verb { Verb::$verb(self) }
            // Fields are taken, not moved out, so that all calls share the code that drops the rest.
            fn read_reply(mut $wire: SegmentReply) -> Self::Reply $read
            fn write_reply(&self, $reply: Self::Reply, $wire: &mut SegmentReply) $write
        }
    };
}

owner_calls! {
    empty {
        Align, AppendSchemas, AwaitPairings, CountLetter, Cover, Delete, DeleteIfUnused, Expect, NoteChosen, Recall, RemoveCursor,
        SettingsChanged, StoreReplayed, StoreRouted, StoreState, Take, Uncover, Unload
    }
    field {
        CancelDelayed(CancelDelayed) => u64 = cancelled;
        CheckRetention(CheckRetention) => admin::TopicRetention = retention.unwrap_or_default();
        CommitForward(CommitForward) => Vec<bool> = stored_offsets;
        CountDue(CountDue) => u64 = due_messages;
        CountWaiting(CountWaiting) => Option<internal::Waiting> = waiting;
        Describe(Describe) => Option<admin::SegmentState> = state;
        Explain(ExplainSegment) => Option<SegmentExplained> = explained;
        FindNativeKeys(FindNativeKeys) => internal::FoundKeys = found_keys.unwrap_or_default();
        Follow(internal::FollowRequest) => Vec<internal::FollowedEntries> = followed;
        Half(HalfCall) => internal::HalfReply = half.unwrap_or_default();
        InspectMessage(InspectMessage) => Vec<internal::InspectedMessage> = inspected;
        ListDelayed(ListDelayed) => admin::ListDelayedResponse = delayed.unwrap_or_default();
        ListUnsettled(ListUnsettled) => Vec<OffsetRange> = unsettled;
        PreviewSeek(PreviewSeek) => admin::SeekEffect = seek_effect.unwrap_or_default();
        Purge(Purge) => u64 = purged;
        ReadLog(ReadLog) => internal::LogRead = log_read.unwrap_or_default();
        ReadEnd(ReadEnd) => u64 = log_end;
        ReadProducers(ReadProducers) => Vec<internal::ProducerStored> = producers;
        ReadSchemas(ReadSchemas) => internal::SchemaEntries = schemas.unwrap_or_default();
        ReadState(ReadState) => Vec<internal::SegmentState> = copied_states;
        Scheduled(Scheduled) => u64 = scheduled_offset;
        SkipOffsets(SkipOffsets) => u64 = mark_delete_next;
        SplitAt(SplitAt) => Vec<admin::UnorderedClient> = unordered;
        Statistics(Statistics) => Option<internal::report_reply::Segment> = statistics;
        Tail(internal::TailCall) => internal::TailReply = tail.unwrap_or_default();
        TakeOffLetters(TakeOffLetters) => internal::OpenLetters = letters.unwrap_or_default();
        TierStatus(TierStatus) => Option<admin::SegmentTier> = tier;
        Transaction(TransactionCall) => internal::TransactionReply = transaction.unwrap_or_default();
    }
    fields {
        Attend(Attend) => HeartbeatReply { has_no_native_consumer: bool = stands }
        AwaitCut(AwaitCut) => AwaitCutReply { is_reached: bool = stands, blocker: Option<Blocker> = blocker }
        AwaitMessages(AwaitMessages) => AwaitMessagesReply { has_messages: bool = stands }
        CommitOffset(CommitOffset) => CommitReply { is_stored: bool = stands, mark_delete_next: u64 = mark_delete_next }
        DescribeCursor(DescribeCursor) => DescribeCursorReply {
            cursor: Option<admin::CursorState> = cursor, kafka_group: Option<admin::KafkaGroup> = kafka_group, idle_ms: u64 = idle_ms
        }
        EnsureCursor(EnsureCursor) => EnsureCursorReply { exists: bool = stands }
        OpenBarrier(OpenBarrier) => OpenBarrierReply { was_skipped: bool = stands }
        PullForKafka(PullForKafka) => LeasedPullReply { deliveries: Vec<Delivery> = leased, batches: Vec<Bytes> = kafka_batches }
        ReadCommit(ReadCommit) => ReadCommitReply {
            commit: Option<Commit> = commit, mark_delete_next: u64 = mark_delete_next, commit_is_pending: bool = commit_is_pending,
            group_start: Option<u64> = group_start
        }
        Seek(SeekSegment) => SeekReply { mark_delete_next: u64 = mark_delete_next, split_epoch: u64 = split_epoch }
        Unblock(Unblock) => UnblockReply { is_applied: bool = stands }
    }
}

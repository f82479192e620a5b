//! Half messages: a message is prepared, and enters its topic only when it is committed. Any broker serves these calls, by asking the
//! owners of the segments that [`crate::half`] describes.
//!
//! ```text
//! mod.rs     prepare, list
//! decide.rs  commit, rollback, dead letter: one transaction each
//! moves.rs   dead letters, and messages that are set aside
//! check.rs   the long poll of a checker
//! ```

mod check;
mod decide;
mod moves;

use std::sync::Arc;

use geminga_auth::RequiresPermissions;
use geminga_base::errors::Refusal;
use geminga_catalog::{Topic, bad_token, half::HalfMessageLogs};
use geminga_connections::listener::ActivityName;
use geminga_core::{BoxedCall, Session, lifecycle, relay};
use geminga_messages::{MESSAGES_MAX, OutgoingMessage};
use geminga_proto::{
    Feature,
    ids::SegmentId,
    internal::v1::{
        HalfCall, HalfReply,
        half_call::{Call as Ask, List},
        half_reply::Found,
    },
    names::TopicName,
    reason::Reason,
    storage::v1::HalfRecord,
    v1::{
        Batch, HalfMessage, ListHalfRequest, ListHalfResponse, PrepareHalfRequest,
        PrepareHalfResponse,
    },
};
use geminga_transactions::{TransactionLimits, principal_of};
use tokio::sync::Semaphore;

use crate::{HalfId, HalfMessages, batch_of};

const CHECK_AFTER_MS: FieldBounds = FieldBounds { default: 6_000, limit: 24 * 3_600_000 };
const PAGE_SIZE: FieldBounds = FieldBounds { default: 100, limit: MESSAGES_MAX as u64 };
/// The most messages that a broker turns into dead letters at a time.
const LETTERS_MAX: usize = 256;

/// The state that the calls of one broker share.
#[derive(Clone, Debug)]
pub struct HalfMessageState {
    letters: Arc<Semaphore>,
}

impl Default for HalfMessageState {
    fn default() -> Self {
        Self { letters: Arc::new(Semaphore::new(LETTERS_MAX)) }
    }
}

/// The default and the largest value of a request's field.
#[derive(Clone, Copy)]
struct FieldBounds {
    default: u64,
    limit: u64,
}

/// The value of a request's field, where 0 means the default.
fn field(
    name: &str,
    value: u64,
    FieldBounds { default, limit }: FieldBounds,
) -> Result<u64, Refusal> {
    if value > limit {
        let message = format!("{name} is {value}, at most {limit} is allowed");
        return Err(Refusal::request(message).with("value_max", limit));
    }
    Ok(if value == 0 { default } else { value })
}

fn shown(found: Found, dead_letter: bool) -> HalfMessage {
    let record = found.record.unwrap_or_default();
    HalfMessage {
        id: HalfId::of(&record).to_string(),
        message: record.message,
        prepared_at_ms: record.prepared_at_ms,
        principal: record.principal,
        checks: if dead_letter { record.checks } else { found.attempt },
        dead_letter,
        value_bytes: found.value_bytes,
    }
}

/// Whether the page has dead letters, and its first offset.
fn page_of(request: &ListHalfRequest) -> Result<(bool, u64), Refusal> {
    if request.page_token.is_empty() {
        return Ok((request.dead_letters, 0));
    }
    let parts = request.page_token.split_once('.');
    parts
        .and_then(|(is_dead, from)| is_dead.parse().ok().zip(from.parse().ok()))
        .ok_or_else(bad_token)
}

impl HalfMessages {
    /// Stores a half message. It refuses a message that a commit could never publish.
    ///
    /// # Errors
    /// As [`Self::send`]; BACKLOG_QUOTA while the topic has too many undecided messages, or too many bytes of them.
    pub fn prepare_half<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        request: PrepareHalfRequest,
    ) -> BoxedCall<'a, PrepareHalfResponse> {
        self.prepare_half_for(session, String::new(), None, request)
    }

    /// As [`Self::prepare_half`], for a message that only [`Self::check_half_for`] this group returns. Its commit publishes
    /// it to `segment`, if there is one.
    pub fn prepare_half_for<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        group: String,
        segment: Option<u32>,
        request: PrepareHalfRequest,
    ) -> BoxedCall<'a, PrepareHalfResponse> {
        session.in_time(async move {
            let session = self.admitted(session, &request)?;
            Box::pin(self.prepare(&session, group, segment, request)).await
        })
    }

    /// Lists a topic's undecided messages, and then its dead letters.
    ///
    /// # Errors
    /// TOPIC_NOT_FOUND, PERMISSION_DENIED, INVALID_REQUEST.
    pub fn list_half<'a>(
        &'a self,
        session: &'a Session,
        request: ListHalfRequest,
    ) -> BoxedCall<'a, ListHalfResponse> {
        session.in_time(async move {
            let session = self.admitted(session, &request)?;
            let messages_max = field("page_size", request.page_size.into(), PAGE_SIZE)? as u32;
            let (is_dead, from) = page_of(&request)?;
            let topic = self.half_topic(&session, &request.topic, false).await?;
            let Some(logs) = self.half_logs(&topic).await? else {
                return Ok(ListHalfResponse::default());
            };
            let log = if is_dead { logs.dead_letters } else { logs.prepared };
            let page = self.ask_half(&session, log, Ask::List(List { from, messages_max })).await?;
            let listed = page.found.into_iter().map(|found| {
                let is_aside = found.record.as_ref().is_some_and(|record| record.set_aside);
                shown(found, is_dead && !is_aside)
            });
            Ok(ListHalfResponse {
                messages: listed.filter(|one| one.dead_letter || !request.dead_letters).collect(),
                next_page_token: match page.next {
                    Some(next) => format!("{is_dead}.{next}"),
                    None if is_dead => String::new(),
                    None => "true.0".to_owned(),
                },
            })
        })
    }

    async fn prepare(
        self: &Arc<Self>,
        session: &Session,
        checker_group: String,
        segment: Option<u32>,
        request: PrepareHalfRequest,
    ) -> Result<PrepareHalfResponse, Refusal> {
        let shared = &self.core;
        let check_after_ms = field("check_after_ms", request.check_after_ms, CHECK_AFTER_MS)?;
        let message = request.message.ok_or_else(|| Refusal::request("message is missing"))?;
        let outgoing = OutgoingMessage::from(message.clone());
        let key = outgoing.record.key.clone();
        let sent = geminga_messages::batch(vec![outgoing], 1..=1);
        geminga_publish::check_batch(&sent, &session.connection, &shared.config.limits)?;
        let words = "half messages are not available until every node is upgraded";
        let since = if checker_group.is_empty() {
            Feature::HalfMessages.level()
        } else {
            Feature::CheckerGroups.level()
        };
        shared.feature_level.check(since, words, shared.catalog.store()).await?;
        let topic = self.half_topic(session, &request.topic, true).await?;
        session.note_activity(ActivityName::producer(&topic.name), 1, sent.payload.len() as u64);
        let of_key = key.as_deref().map(|key| topic.segment_of_key(key));
        topic.check_takes_messages(segment.or(of_key))?;
        geminga_publish::check_rules_ahead(shared, &topic, &sent)?;
        let (nonce, traceparent) = (shared.random.u64(), sent.traceparent.clone());
        let above = shared.policies.get(&shared.catalog, Some(topic.name.namespace())).await?;
        let limits = TransactionLimits::set_by(&above);
        limits.timeout_ms(0)?;
        if limits.open_max.most == 0 {
            let (reason, words) =
                (Reason::TooManyTransactions, "the tenant may open no transaction");
            return Err(limits.open_max.reached(reason, "transactions_max", words));
        }
        // Without a schema policy, no segment of the topic is needed. A commit checks the policy again.
        if topic.own_policies().schema_validation.or(above.policies.schema_validation).is_some() {
            let any_segment = topic.segment(topic.segment_of(nonce as u32))?;
            self.ask_half(session, any_segment, Ask::Validate(sent)).await?;
        }
        if !shared.metadata_cache.has_half_logs(topic.id) {
            shared.catalog.create_half_logs(&topic).await?;
        }
        let record = HalfRecord {
            nonce,
            prepared_at_ms: shared.ownership.managed().time().now_ms(),
            principal: principal_of(&session.connection).to_owned(),
            message: Some(message),
            check_after_ms,
            checker_group,
            segment,
            ..HalfRecord::default()
        };
        // Delays go by the wall clock.
        let due_ms = shared.catalog.now_ms() + check_after_ms;
        let batch = Batch { traceparent, ..batch_of(&record, due_ms) };
        let (logs, mut may_fit) = (HalfMessageLogs::of(topic.id), true);
        let offset = loop {
            match self.ask_half(session, logs.prepared, Ask::Store(batch.clone())).await {
                // If there is nothing to move, another call may have freed space just now.
                Err(refusal) if refusal.reason == Reason::BacklogQuota && may_fit => {
                    may_fit = self.free_space(session, &topic.name, logs).await?;
                }
                stored => break stored?.offset,
            }
        };
        self.metrics.count("prepared", 1);
        Ok(PrepareHalfResponse { id: HalfId { offset, ..HalfId::of(&record) }.to_string() })
    }

    /// The session of one request that has passed authorization.
    fn admitted(
        &self,
        session: &Session,
        request: &impl RequiresPermissions,
    ) -> Result<Session, Refusal> {
        let connection = session.connection.for_request();
        self.core.admit(&connection, request)?;
        Ok(Session::new(&self.core, connection))
    }

    async fn half_topic(
        &self,
        session: &Session,
        name: &str,
        creates: bool,
    ) -> Result<Arc<Topic>, Refusal> {
        let name = TopicName::parse(name)?;
        match self.core.metadata_cache.topic_named(&name) {
            Some(seen) => Ok(seen),
            None => lifecycle::topic_for(&self.core, &session.connection, &name, creates)
                .await
                .map(Arc::new),
        }
    }

    /// None if the topic has never had a half message.
    async fn half_logs(&self, topic: &Topic) -> Result<Option<HalfMessageLogs>, Refusal> {
        let shared = &self.core;
        if !shared.metadata_cache.has_half_logs(topic.id) {
            match shared.catalog.half_logs(topic.id).await?.len() {
                0 => return Ok(None),
                // A restore brings back only the hidden topics that had ledgers.
                1 => shared.catalog.create_half_logs(topic).await?,
                _ => {}
            }
        }
        Ok(Some(HalfMessageLogs::of(topic.id)))
    }

    fn ask_half<'a>(
        &'a self,
        session: &'a Session,
        segment: SegmentId,
        call: Ask,
    ) -> BoxedCall<'a, HalfReply> {
        let principal = principal_of(&session.connection).to_owned();
        let call = HalfCall { principal, call: Some(call) };
        Box::pin(relay::ask(&self.core, segment, call))
    }
}

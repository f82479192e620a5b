//! Begins, ends, lists and describes transactions. Any broker serves these calls, by asking the transaction's coordinator.
//!
//! A coordinator knows neither grants nor the other coordinators. It answers `foreign` if another principal owns the transaction, and
//! `crowded` if the tenant has used its share there; the session then checks, and repeats the request.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::{join_all, try_join_all};
use geminga_auth::{
    AuditedChange, EndForeignTransaction, Needs, kafka_acl::KafkaResource, scope_or_cluster,
};
use geminga_base::{config::BrokerAuthMode, errors::Refusal};
use geminga_catalog::{PolicyLimit, bad_token};
use geminga_core::{BoxedCall, ProducerIds, Session, page, spans};
pub use geminga_proto::internal::v1::Holder;
use geminga_proto::{
    Feature,
    access::{Action, Scope},
    ids::{SegmentId, TopicId},
    internal::v1::{
        CoordinatorAnswer, CoordinatorRequest, Participant, TransactionRef,
        coordinator_answer::Found,
        coordinator_request::{Begin, End, EndEpoch, Extend, Kind, List, ListIds, Take},
        transaction_ref::By,
    },
    names::{NamespaceName, SubscriptionName, TopicName},
    reason::Reason,
    storage::v1::KafkaAcl,
    txn::{COORDINATORS, TxnId},
    v1::{
        BeginTransactionRequest, BeginTransactionResponse, DescribeTransactionRequest,
        EndTransactionRequest, EndTransactionResponse, ListTransactionsRequest,
        ListTransactionsResponse, RecoverTransactionsRequest, RecoverTransactionsResponse,
        Transaction, transaction,
    },
};
use geminga_runtime::boxed;
use prost::Message;
use tokio::time::{Instant, timeout};

use crate::{TransactionLimits, Transactions, coordinator_of_id, coordinator_segment, unknown};

const TRANSACTIONAL_ID_BYTES_MAX: usize = 512;
/// A coordinator that does not report its count within this time is left out of the tenant's total.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);
/// A page takes no further transaction beyond this size.
const PAGE_BYTES: usize = 1 << 20;

/// The segment whose owner coordinates a transactional id.
#[must_use]
pub fn transaction_coordinator(namespace: &NamespaceName, transactional_id: &str) -> SegmentId {
    coordinator_segment(coordinator_of_id(&namespace.to_string(), transactional_id))
}

/// The segments of all coordinators.
pub fn transaction_coordinators() -> impl Iterator<Item = SegmentId> {
    (0..COORDINATORS).map(coordinator_segment)
}

fn check_id(transactional_id: &str) -> Result<(), Refusal> {
    if (1..=TRANSACTIONAL_ID_BYTES_MAX).contains(&transactional_id.len()) {
        return Ok(());
    }
    let message = format!("a transactional id has 1 to {TRANSACTIONAL_ID_BYTES_MAX} bytes");
    Err(Refusal::request(message))
}

fn only(answer: CoordinatorAnswer) -> Result<Found, Refusal> {
    let found = answer.found.into_iter().next();
    found.ok_or_else(|| Refusal::internal("a coordinator's answer lacks the transaction"))
}

/// A producer id with one of its epochs.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProducerEpoch {
    pub producer_id: i64,
    pub epoch: i16,
}

/// A limit on open transactions, and the namespace that it was read for.
#[derive(Clone, Copy)]
struct OpenLimit<'a> {
    namespace: Option<&'a NamespaceName>,
    limit: PolicyLimit,
}

/// The sort key of a listing of transactions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ListingPosition {
    at_ms: u64,
    txn: TxnId,
}

/// A transaction's place in a listing.
fn place(found: &Found) -> Option<ListingPosition> {
    let transaction = found.transaction.as_ref()?;
    Some(ListingPosition { at_ms: transaction.begun_at_ms, txn: transaction.txn.parse().ok()? })
}

fn parse_page_token(token: &str) -> Result<Option<ListingPosition>, Refusal> {
    let parsed = token.split_once('.').and_then(|(at, txn)| at.parse().ok().zip(txn.parse().ok()));
    if parsed.is_none() && !token.is_empty() {
        return Err(bad_token());
    }
    Ok(parsed.map(|(at_ms, txn)| ListingPosition { at_ms, txn }))
}

impl Transactions {
    /// # Errors
    /// PERMISSION_DENIED; INVALID_REQUEST for a timeout that the policy forbids; TXN_FENCED, TOO_MANY_TRANSACTIONS; BUSY while the
    /// transactional id's last transaction is ending.
    pub fn begin_transaction<'a>(
        &'a self,
        session: &'a Session,
        request: BeginTransactionRequest,
    ) -> BoxedCall<'a, BeginTransactionResponse> {
        session.in_time(async move {
            let BeginTransactionRequest {
                namespace,
                timeout_ms,
                transactional_id,
                held_epoch,
                held,
            } = request;
            let (name, has_id) = (NamespaceName::parse(&namespace)?, !transactional_id.is_empty());
            if has_id {
                self.admit_holder(session, &namespace, &transactional_id).await?;
            } else {
                self.admit_needs(
                    session,
                    vec![session.within(&name, &[Action::Publish, Action::Consume])],
                )?;
            }
            // An older broker could not renew the lease.
            let held = held && self.core.feature_level.get() >= Feature::HeldTransactions.level();
            let begin = Begin { namespace, timeout_ms, transactional_id, held_epoch, held };
            self.begin_in(session, Some(&name), begin).await
        })
    }

    /// Begins a transaction without a namespace. It may use the topics of any tenants, within the caller's grants.
    ///
    /// # Errors
    /// PERMISSION_DENIED if the caller may neither publish nor consume anywhere; TOO_MANY_TRANSACTIONS.
    pub fn begin_transaction_anywhere<'a>(
        &'a self,
        session: &'a Session,
        timeout_ms: u64,
    ) -> BoxedCall<'a, BeginTransactionResponse> {
        session.in_time(async move {
            let granted = |action: Action| {
                session.scopes(action).into_iter().map(move |scope| (action, scope))
            };
            // A grant in a namespace on standby must not stop the caller's work in others.
            let need = granted(Action::Publish).chain(granted(Action::Consume)).min_by_key(
                |(_, scope)| {
                    scope
                        .namespace()
                        .is_some_and(|name| self.core.catalog.pairings().is_standby(name))
                },
            );
            self.admit_needs(session, vec![need.unwrap_or((Action::Publish, Scope::Cluster))])?;
            self.core.require(Feature::Pulsar).await?;
            self.begin_in(session, None, Begin { timeout_ms, ..Begin::default() }).await
        })
    }

    pub async fn begin_in(
        &self,
        session: &Session,
        namespace: Option<&NamespaceName>,
        begin: Begin,
    ) -> Result<BeginTransactionResponse, Refusal> {
        let limits = TransactionLimits::of(&self.core, namespace).await?;
        let timeout_ms = limits.timeout_ms(begin.timeout_ms)?;
        crate::create(&self.core).await?;
        let coordinator = match begin.transactional_id.as_str() {
            "" => self.coordinators.pick(&self.core),
            id => coordinator_of_id(&begin.namespace, id),
        };
        let held = begin.held;
        let begin = Kind::Begin(Begin { timeout_ms, ..begin });
        let answer = self
            .coordinate(
                session,
                coordinator,
                begin,
                Some(OpenLimit { namespace, limit: limits.open_max }),
            )
            .await?;
        let Transaction { txn, epoch, .. } = only(answer)?.transaction.unwrap_or_default();
        Ok(BeginTransactionResponse { txn, timeout_ms, epoch, held })
    }

    /// Returns once the decision is durable. `traceparent` is the caller's trace context, or empty.
    ///
    /// # Errors
    /// TXN_ABORTED, TXN_FENCED or TXN_COMMITTED for the other outcome; TXN_UNKNOWN; PERMISSION_DENIED.
    pub fn end_transaction<'a>(
        &'a self,
        session: &'a Session,
        request: EndTransactionRequest,
        traceparent: &str,
    ) -> BoxedCall<'a, EndTransactionResponse> {
        let mut span = spans::end_transaction(traceparent, &request);
        session.in_time(async move {
            // The owner needs no grant, so that a revoked one leaves nothing open.
            self.admit_needs(session, Vec::new())?;
            let txn: TxnId = request.txn.parse()?;
            let ended =
                self.end(session, txn.coordinator, By::Txn(txn.to_bytes()), request.commit).await;
            if let (Some(span), Err(refusal)) = (&mut span, &ended) {
                span.failed(refusal.message.clone());
            }
            ended.map(|()| EndTransactionResponse {})
        })
    }

    /// Makes the caller the holder of a transactional id, and returns its producer id and epoch once the id's last transaction is
    /// complete. `current` is the pair that the caller had (KIP-360).
    ///
    /// # Errors
    /// As [`Self::begin_transaction`].
    pub fn take_transactional_id<'a>(
        &'a self,
        session: &'a Session,
        namespace: &'a NamespaceName,
        transactional_id: &'a str,
        timeout_ms: u64,
        current: Option<ProducerEpoch>,
        ids: &'a ProducerIds,
    ) -> BoxedCall<'a, (i64, i16)> {
        session.in_time(async move {
            let ProducerEpoch { producer_id, epoch } = current.unwrap_or_default();
            let holder = Holder {
                namespace: namespace.to_string(),
                transactional_id: transactional_id.to_owned(),
                producer_id,
                epoch: epoch.cast_unsigned().into(),
            };
            let coordinator =
                self.admit_holder(session, &holder.namespace, transactional_id).await?;
            let timeout_ms = self.transaction_limits(namespace).await?.timeout_ms(timeout_ms)?;
            crate::create(&self.core).await?;
            let (holder, resumes) = (Some(holder), current.is_some());
            let take = Take { holder, resumes, timeout_ms, unused_producer_id: 0 };
            self.next_producer(session, coordinator, Kind::Take(take), ids).await
        })
    }

    /// Sends a request that is answered with a producer id and an epoch. A new producer id may need the metadata store, so it is
    /// drawn only if the coordinator has none to continue with.
    async fn next_producer(
        &self,
        session: &Session,
        coordinator: u8,
        mut kind: Kind,
        ids: &ProducerIds,
    ) -> Result<(i64, i16), Refusal> {
        let answer = match self.coordinate(session, coordinator, kind.clone(), None).await {
            Err(refusal) if refusal.reason == Reason::TxnUnknown => {
                if let Kind::Take(Take { unused_producer_id, .. })
                | Kind::EndEpoch(EndEpoch { unused_producer_id, .. }) = &mut kind
                {
                    *unused_producer_id =
                        session.new_producer_id(ids).await?.cast_signed() & i64::MAX;
                }
                self.coordinate(session, coordinator, kind, None).await?
            }
            answer => answer?,
        };
        let next = only(answer)?.transaction.unwrap_or_default();
        Ok((next.producer_id, i16::try_from(next.epoch).map_err(Refusal::internal)?))
    }

    /// Durably adds segments to the holder's transaction, and begins one if none is open.
    ///
    /// # Errors
    /// As [`Self::begin_transaction`]; TXN_UNKNOWN for an unknown transactional id or another producer id.
    pub fn extend_transaction<'a>(
        &'a self,
        session: &'a Session,
        holder: Holder,
        segments: &'a [(TopicName, SegmentId)],
    ) -> BoxedCall<'a, ()> {
        session.in_time(async move {
            let coordinator =
                self.admit_holder(session, &holder.namespace, &holder.transactional_id).await?;
            let needs =
                segments.iter().map(|(name, _)| (Action::Publish, Scope::Topic(name.clone())));
            self.core.check(&session.connection, &Needs(needs.collect()))?;
            let namespace = NamespaceName::parse(&holder.namespace)?;
            if let Some((name, _)) =
                segments.iter().find(|(name, _)| name.namespace().tenant() != namespace.tenant())
            {
                let message = format!("a transaction of {namespace} cannot use the topic {name}");
                return Err(Refusal::new(Reason::PermissionDenied, message));
            }
            let open_max = self.transaction_limits(&namespace).await?.open_max;
            let participants = segments
                .iter()
                .map(|(_, id)| Participant { topic: id.topic.0, segment: id.segment });
            let extend = Extend { holder: Some(holder), participants: participants.collect() };
            let limit = Some(OpenLimit { namespace: Some(&namespace), limit: open_max });
            self.coordinate(session, coordinator, Kind::Extend(extend), limit).await.map(drop)
        })
    }

    /// Ends the holder's transaction. May be repeated, also by another process.
    ///
    /// # Errors
    /// As [`Self::end_transaction`]; TXN_NOT_OPEN for a commit without a transaction.
    pub fn end_held_transaction<'a>(
        &'a self,
        session: &'a Session,
        holder: Holder,
        commit: bool,
    ) -> BoxedCall<'a, ()> {
        session.in_time(async move {
            let coordinator =
                self.admit_holder(session, &holder.namespace, &holder.transactional_id).await?;
            self.end(session, coordinator, By::Holder(holder), commit).await
        })
    }

    /// Ends the holder's transaction together with its epoch, and returns its next producer id and epoch (TX17). May be repeated.
    ///
    /// # Errors
    /// As [`Self::end_held_transaction`]; INVALID_REQUEST with the fact `feature_level` during an upgrade.
    pub fn end_held_epoch<'a>(
        &'a self,
        session: &'a Session,
        holder: Holder,
        commit: bool,
        ids: &'a ProducerIds,
    ) -> BoxedCall<'a, (i64, i16)> {
        session.in_time(async move {
            let coordinator =
                self.admit_holder(session, &holder.namespace, &holder.transactional_id).await?;
            let (arrived, store) = (Instant::now(), self.core.catalog.store());
            let message = "a transaction cannot end its epoch until every node is upgraded";
            self.core
                .feature_level
                .check(Feature::EpochPerTransaction.level(), message, store)
                .await?;
            let end = EndEpoch { holder: Some(holder), commit, unused_producer_id: 0 };
            let next = self.next_producer(session, coordinator, Kind::EndEpoch(end), ids).await?;
            self.time_end(commit, arrived);
            Ok(next)
        })
    }

    /// The longest timeout that a transaction in this namespace may ask for.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND; an error of the metadata store.
    #[boxed]
    pub async fn transaction_timeout_ms_max(&self, of: &NamespaceName) -> Result<u64, Refusal> {
        Ok(self.transaction_limits(of).await?.timeout_ms_max.most)
    }

    /// # Errors
    /// TXN_UNKNOWN, also if the caller may not see the transaction.
    pub fn describe_transaction<'a>(
        &'a self,
        session: &'a Session,
        request: DescribeTransactionRequest,
    ) -> BoxedCall<'a, Transaction> {
        session.administer(&Needs(Vec::new()), async move {
            let DescribeTransactionRequest { txn, namespace, transactional_id } = request;
            let (by, hidden) = if transactional_id.is_empty() {
                let txn: TxnId = txn.parse()?;
                (By::Txn(txn.to_bytes()), unknown(txn))
            } else {
                check_id(&transactional_id)?;
                NamespaceName::parse(&namespace)?;
                let message = format!("{namespace} has no transactional id {transactional_id:?}");
                let holder = Holder { namespace, transactional_id, ..Holder::default() };
                (By::Holder(holder), Refusal::new(Reason::TxnUnknown, message))
            };
            let named = TransactionRef { by: Some(by) };
            let coordinator = crate::coordinator_of(&named)?;
            match self.ask(session, coordinator, Kind::Describe(named)).await {
                Err(refusal) if refusal.reason == Reason::TxnUnknown => Err(hidden),
                answer => self.visible(session, only(answer?)?).await?.ok_or(hidden),
            }
        })
    }

    /// # Errors
    /// INVALID_NAME; the refusal of a coordinator that cannot answer.
    pub fn list_transactions<'a>(
        &'a self,
        session: &'a Session,
        request: ListTransactionsRequest,
    ) -> BoxedCall<'a, ListTransactionsResponse> {
        session.administer(&Needs(Vec::new()), async move {
            let scope = scope_or_cluster(&request.scope)?;
            let mut after = parse_page_token(&request.page_token)?;
            let size = page(&self.core, request.page_size, String::new()).size;
            let (mut page, mut bytes) = (ListTransactionsResponse::default(), 0);
            let mut has_more = crate::exist(&self.core).await?;
            while has_more {
                let next;
                (next, has_more) = self.live_transactions(session, &scope, after).await?;
                for found in next {
                    after = place(&found);
                    let shown = self.visible(session, found).await?;
                    let Some(shown) = shown.filter(|shown| is_in(shown, &scope)) else { continue };
                    if let Some(last) = page.transactions.last()
                        && (page.transactions.len() >= size || bytes >= PAGE_BYTES)
                    {
                        page.next_page_token = format!("{}.{}", last.begun_at_ms, last.txn);
                        return Ok(page);
                    }
                    bytes += shown.encoded_len();
                    page.transactions.push(shown);
                }
            }
            Ok(page)
        })
    }

    /// The transactional ids of a namespace at these coordinators that the caller may see, each with its open or last transaction.
    ///
    /// # Errors
    /// The refusal of a coordinator that cannot answer.
    pub fn list_transactional_ids<'a>(
        &'a self,
        session: &'a Session,
        namespace: &'a NamespaceName,
        at: &'a [SegmentId],
    ) -> BoxedCall<'a, Vec<Transaction>> {
        session.administer(&Needs(Vec::new()), async move {
            let (mut ids, exist) = (Vec::new(), crate::exist(&self.core).await?);
            for coordinator in
                (0..COORDINATORS).filter(|one| at.contains(&coordinator_segment(*one)))
            {
                let (mut after, mut has_more) = (String::new(), exist);
                while has_more {
                    let list = ListIds { namespace: namespace.to_string(), after: after.clone() };
                    let answer = self.ask(session, coordinator, Kind::ListIds(list)).await?;
                    has_more = answer.more;
                    for found in answer.found {
                        if let Some(last) = &found.transaction {
                            after.clone_from(&last.transactional_id);
                        }
                        ids.extend(self.visible(session, found).await?);
                    }
                }
            }
            Ok(ids)
        })
    }

    /// Starts a coordinator whose log is damaged, without the unreadable entries.
    ///
    /// # Errors
    /// PERMISSION_DENIED; INVALID_REQUEST for an unknown coordinator.
    pub fn recover_transactions<'a>(
        &'a self,
        session: &'a Session,
        request: RecoverTransactionsRequest,
    ) -> BoxedCall<'a, RecoverTransactionsResponse> {
        session.administer(&request, async move {
            let coordinator = u8::try_from(request.coordinator).ok().filter(|n| *n < COORDINATORS);
            let coordinator = coordinator.ok_or_else(|| {
                Refusal::request(format!("the coordinators are 0 to {}", COORDINATORS - 1))
            })?;
            if !crate::exist(&self.core).await? {
                return Ok(RecoverTransactionsResponse::default());
            }
            let answer = self.ask(session, coordinator, Kind::Recover(true)).await?;
            let aborted = answer.found.into_iter().filter_map(|found| Some(found.transaction?.txn));
            Ok(RecoverTransactionsResponse {
                entries_lost: answer.count,
                aborted: aborted.collect(),
            })
        })
    }

    /// Passes the result of a call on. If the call or a part of it has failed for good, this first aborts the caller's transaction.
    /// No SDK watches such calls, and a caller that overlooks a receipt would commit only a part of its work.
    pub async fn abort_after_failure<T>(
        &self,
        session: &Session,
        txn: &str,
        result: Result<T, Refusal>,
        has_failed: impl FnOnce(&T) -> bool,
    ) -> Result<T, Refusal> {
        let Ok(txn) = txn.parse::<TxnId>() else { return result };
        let must_abort = result.as_ref().map_or_else(|refusal| !refusal.retry_safe(), has_failed);
        if !must_abort || self.admit_needs(session, Vec::new()).is_err() {
            return result;
        }
        let transaction = Some(TransactionRef { by: Some(By::Txn(txn.to_bytes())) });
        // Nothing is approved, so the coordinator leaves another principal's transaction alone.
        let request = CoordinatorRequest {
            principal: crate::principal_of(&session.connection).to_owned(),
            kind: Some(Kind::End(End { transaction, commit: false })),
            ..CoordinatorRequest::default()
        };
        let abort = crate::request(&self.core, txn.coordinator, request);
        match timeout(session.config().limits.unary_deadline, abort).await {
            Ok(Ok(_) | Err(Refusal { reason: Reason::TxnUnknown | Reason::TxnCommitted, .. })) => {
                result
            }
            // The transaction may still be open, so the whole call must fail.
            _ => result.and_then(|_| {
                let message = format!("a part of the call has failed: abort transaction {txn}");
                Err(Refusal::new(Reason::DeadlineExceeded, message))
            }),
        }
    }

    fn admit_needs(&self, session: &Session, needs: Vec<(Action, Scope)>) -> Result<(), Refusal> {
        self.core.admit(&session.connection.for_request(), &Needs(needs))
    }

    /// The permission to publish to any topic of a namespace. One for exchanges does not count.
    fn as_publisher(&self, session: &Session, namespace: &NamespaceName) -> (Action, Scope) {
        let (action, scope) = session.within(namespace, &[Action::Publish]);
        (action, if scope.is_amqp() { Scope::Namespace(namespace.clone()) } else { scope })
    }

    /// Checks that the caller may use a transactional id, and returns its coordinator.
    async fn admit_holder(
        &self,
        session: &Session,
        namespace: &str,
        transactional_id: &str,
    ) -> Result<u8, Refusal> {
        let name = NamespaceName::parse(namespace)?;
        self.admit_needs(session, vec![self.as_publisher(session, &name)])?;
        check_id(transactional_id)?;
        let (acls, pass) = (self.enforced_acls(&name).await?, session.connection.pass());
        self.core.authorizer.check_transactional_id(pass, &name, transactional_id, &acls)?;
        Ok(coordinator_of_id(namespace, transactional_id))
    }

    async fn enforced_acls(&self, of: &NamespaceName) -> Result<Arc<[KafkaAcl]>, Refusal> {
        if self.core.authorizer.mode() == BrokerAuthMode::Open {
            return Ok(Arc::default());
        }
        self.core.policies.kafka_acls(&self.core.catalog, of).await
    }

    async fn transaction_limits(&self, of: &NamespaceName) -> Result<TransactionLimits, Refusal> {
        TransactionLimits::of(&self.core, Some(of)).await
    }

    async fn ask(
        &self,
        session: &Session,
        coordinator: u8,
        kind: Kind,
    ) -> Result<CoordinatorAnswer, Refusal> {
        let principal = crate::principal_of(&session.connection).to_owned();
        let request =
            CoordinatorRequest { principal, kind: Some(kind), ..CoordinatorRequest::default() };
        crate::request(&self.core, coordinator, request).await
    }

    pub async fn end(
        &self,
        session: &Session,
        coordinator: u8,
        by: By,
        commit: bool,
    ) -> Result<(), Refusal> {
        let (arrived, transaction) = (Instant::now(), Some(TransactionRef { by: Some(by) }));
        self.coordinate(session, coordinator, Kind::End(End { transaction, commit }), None).await?;
        self.time_end(commit, arrived);
        Ok(())
    }

    fn time_end(&self, commit: bool, arrived: Instant) {
        if commit {
            self.metrics.commit_duration.observe(arrived.elapsed().as_secs_f64());
        }
    }

    /// Sends a request that may begin or end a transaction. `limit` is for those that may begin one.
    async fn coordinate(
        &self,
        session: &Session,
        coordinator: u8,
        kind: Kind,
        limit: Option<OpenLimit<'_>>,
    ) -> Result<CoordinatorAnswer, Refusal> {
        let lifetime = crate::holder_of(&kind).and(session.connection.lifetime());
        let name =
            |number: u64| [&self.core.ownership.instance()[..], &number.to_be_bytes()].concat();
        let mut request = CoordinatorRequest {
            connection: lifetime.map(|it| name(it.number).into()).unwrap_or_default(),
            principal: crate::principal_of(&session.connection).to_owned(),
            open_max: limit.map_or(0, |open| open.limit.most / u64::from(COORDINATORS)),
            kind: Some(kind),
            ..CoordinatorRequest::default()
        };
        let mut change = None;
        loop {
            request.connection_age_ms =
                lifetime.map_or(0, |it| it.began.elapsed().as_millis() as u64);
            let answer = crate::request(&self.core, coordinator, request.clone()).await;
            if let Some(lifetime) = lifetime
                && answer.as_ref().is_err_and(crate::is_of_left_connection)
            {
                lifetime.closed.cancel();
            }
            match (answer, limit) {
                (Ok(answer), _) if answer.foreign => {
                    let approved = Box::pin(self.approve(session, only(answer)?, &request)).await?;
                    (request.approved, change) = (approved.0.to_bytes(), Some(approved.1));
                }
                (Ok(answer), Some(OpenLimit { namespace, limit })) if answer.crowded => {
                    let free = Box::pin(self.free_transactions(session, namespace, limit)).await?;
                    request.open_max = answer.count + free;
                }
                (answer, _) => {
                    return match change {
                        Some(change) => change.ended(answer).await,
                        None => answer,
                    };
                }
            }
        }
    }

    /// The number of further transactions that a tenant may open, or the caller without a namespace.
    async fn free_transactions(
        &self,
        session: &Session,
        of: Option<&NamespaceName>,
        limit: PolicyLimit,
    ) -> Result<u64, Refusal> {
        let tenant = of.map_or("", |namespace| namespace.tenant().as_str());
        let count =
            |one| timeout(COUNT_TIMEOUT, self.ask(session, one, Kind::Count(tenant.to_owned())));
        let counts = join_all((0..COORDINATORS).map(count)).await;
        let open: u64 = counts.into_iter().flatten().flatten().map(|answer| answer.count).sum();
        if open >= limit.most {
            let message = match of {
                Some(_) => format!("tenant {tenant} has {open} open transactions"),
                None => format!("{} has {open} open transactions", session.principal().as_str()),
            };
            return Err(limit.reached(Reason::TooManyTransactions, "transactions_max", &message));
        }
        Ok(limit.most - open)
    }

    /// Checks that the caller may end another principal's transaction: it has the grants for all of its participants and may use its
    /// transactional id, or manages its namespace; if it has none, those of its participants. Returns the entry for the audit log too.
    async fn approve<'a>(
        &'a self,
        session: &'a Session,
        found: Found,
        request: &CoordinatorRequest,
    ) -> Result<(TxnId, AuditedChange<'a>), Refusal> {
        let transaction = found.transaction.clone().unwrap_or_default();
        let txn: TxnId = transaction.txn.parse()?;
        if transaction.principal.is_empty() {
            return Err(unknown(txn)); // its beginning was lost
        }
        let namespace = NamespaceName::parse(&transaction.namespace).ok();
        let names = self.topic_names(&found).await?;
        let uses = found.uses.iter().filter_map(|one| {
            let topic = names.get(&one.topic)?.clone();
            Some(match SubscriptionName::parse(&one.subscription) {
                Ok(name) => (Action::Consume, Scope::Subscription(topic, name)),
                Err(_) => (Action::Publish, Scope::Topic(topic)),
            })
        });
        let mut needs: Vec<(Action, Scope)> = uses.collect();
        let idle = match &namespace {
            Some(namespace) => self.as_publisher(session, namespace),
            None => (Action::Configure, Scope::Cluster),
        };
        if needs.is_empty() {
            needs.push(idle.clone());
        }
        let is_reserved = match &namespace {
            Some(of) if !transaction.transactional_id.is_empty() => {
                let (acls, caller) =
                    (self.enforced_acls(of).await?, &session.connection.pass().caller);
                let id = &transaction.transactional_id;
                self.core.authorizer.is_reserved_for_others(caller, of, id, &acls)
            }
            _ => false,
        };
        // The refusal must not name a topic that the caller may not see.
        if is_reserved || !needs.iter().all(|(action, scope)| session.may(*action, scope)) {
            let manages =
                |name: &NamespaceName| (Action::Configure, Scope::Namespace(name.clone()));
            let of_topics: Vec<(Action, Scope)> =
                names.values().map(|name| manages(name.namespace())).collect();
            let manages_all = !of_topics.is_empty()
                && of_topics.iter().all(|(action, scope)| session.may(*action, scope));
            needs = match &namespace {
                Some(namespace) => vec![manages(namespace)],
                None if manages_all => of_topics,
                None => vec![idle.clone()],
            };
        }
        let commit = matches!(
            &request.kind,
            Some(
                Kind::End(End { commit: true, .. }) | Kind::EndEpoch(EndEpoch { commit: true, .. })
            )
        );
        let owner = transaction.principal;
        let ending = EndForeignTransaction { txn: transaction.txn, owner, commit, needs };
        let (authorizer, pass) = (&self.core.authorizer, session.connection.pass());
        if let Err(refusal) = authorizer.check(pass, &ending) {
            let is_known =
                session.may(idle.0, &idle.1) || self.visible(session, found).await?.is_some();
            return Err(if is_known { refusal } else { unknown(txn) });
        }
        Ok((txn, authorizer.change(pass, &ending)))
    }

    /// The names of a transaction's topics that still exist, by their ids.
    async fn topic_names(&self, found: &Found) -> Result<BTreeMap<u64, TopicName>, Refusal> {
        let (mut names, mut ids) = (BTreeMap::new(), Vec::new());
        ids.extend(found.uses.iter().map(|one| TopicId(one.topic)));
        ids.dedup();
        for id in ids {
            let name = match self.core.metadata_cache.with_topic(id, |topic| topic.name.clone()) {
                None => self.core.catalog.topic_by_id(id).await?.map(|topic| topic.name),
                cached => cached,
            };
            names.extend(name.map(|name| (id.0, name)));
        }
        Ok(names)
    }

    /// A transaction as the caller may see it. Its owner sees all of it. Others see the participants that they may describe, and
    /// the transaction itself if there is such a participant, or if they may describe its namespace.
    async fn visible(
        &self,
        session: &Session,
        found: Found,
    ) -> Result<Option<Transaction>, Refusal> {
        let names = self.topic_names(&found).await?;
        let mut shown = found.transaction.unwrap_or_default();
        let is_own = shown.principal == crate::principal_of(&session.connection);
        let describers = session.scopes(Action::Describe);
        let may_see = |scope: Scope| {
            describers.iter().any(|own| match (own, &scope) {
                // The transaction may hold this subscription up.
                (Scope::Subscription(of, _), Scope::Topic(topic)) => of == topic,
                _ => own.contains(&scope),
            }) && !session.hides(Action::Lookup, &scope)
        };
        if !shown.transactional_id.is_empty()
            && let Ok(namespace) = NamespaceName::parse(&shown.namespace)
        {
            let id = KafkaResource::TransactionalId(&shown.transactional_id).scope(&namespace);
            if session.hides(Action::Describe, &id) {
                return Ok(None);
            }
        }
        let is_visible = is_own
            || may_see(
                NamespaceName::parse(&shown.namespace).map_or(Scope::Cluster, Scope::Namespace),
            );
        let participants = found.uses.iter().filter_map(|one| {
            let topic = match names.get(&one.topic) {
                Some(name) if is_own || may_see(Scope::Topic(name.clone())) => name.to_string(),
                None if is_visible => String::new(),
                _ => return None,
            };
            Some(transaction::Participant { topic, segment: one.segment, confirmed: one.confirmed })
        });
        shown.participants = participants.collect();
        shown.participants.dedup();
        Ok((is_visible || !shown.participants.is_empty()).then_some(shown))
    }

    /// The next transactions of all coordinators in the order of a listing, and whether more follow.
    async fn live_transactions(
        &self,
        session: &Session,
        scope: &Scope,
        after: Option<ListingPosition>,
    ) -> Result<(Vec<Found>, bool), Refusal> {
        let list = List {
            tenant: scope.tenant().map(ToString::to_string).unwrap_or_default(),
            after_ms: after.map_or(0, |after| after.at_ms),
            after_txn: after.map(|after| after.txn.to_bytes()).unwrap_or_default(),
        };
        let asked = (0..COORDINATORS).map(|one| self.ask(session, one, Kind::List(list.clone())));
        let answers = try_join_all(asked).await?;
        // Beyond the end of an incomplete answer, some transactions would be missing.
        let incomplete = answers.iter().filter(|answer| answer.more);
        let end = incomplete.filter_map(|answer| place(answer.found.last()?)).min();
        let mut all: Vec<Found> = answers.into_iter().flat_map(|answer| answer.found).collect();
        all.retain(|found| end.is_none() || place(found) <= end);
        all.sort_by_cached_key(place);
        Ok((all, end.is_some()))
    }
}

/// Whether a transaction was begun in a scope, or uses one of its topics.
fn is_in(transaction: &Transaction, scope: &Scope) -> bool {
    let topics = transaction.participants.iter().map(|one| &one.topic);
    let mut scopes = [&transaction.namespace].into_iter().chain(topics);
    scopes.any(|name| Scope::parse(name).is_ok_and(|own| scope.contains(&own)))
}

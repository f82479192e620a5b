//! Runs handlers: a pool for single messages, or one handler for batches.
//!
//! A key is busy until its handler returns, and a message without an order is its own key. On `Work` the source passes over the jobs of
//! busy keys. On `Consume` ordered ones wait here, and nothing starts between a release and its answer, which follows the revocation of
//! the key's later messages.

use std::{
    any::Any,
    collections::{BTreeMap, VecDeque},
    fmt::Display,
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use geminga_proto::reason::Reason;
use geminga_runtime::waits::Alarm;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    Consumer, Demand, Next, Received, Settling,
    asked::Ask,
    batch::check_count,
    calls::{Call, Calls, Event, Limit, Stage},
    received::{OrderKey, Settler},
    shortened,
    warnings::{is_shared, warn_of_idle_handlers},
    watched::Watched,
    work::Order,
};
use crate::{error::Error, metrics::Operation, propagation};

/// At most one failure is logged in this time, because many messages may fail together.
const LOG_EVERY: Duration = Duration::from_secs(1);
/// The delay of a message that is given back because the handler of its earlier delivery still runs.
const PASS_OVER_FOR: Duration = Duration::from_millis(300);
/// The most messages that an error names.
const NAMED_MAX: usize = 10;
/// The most messages that are taken before their handlers are spawned. Handlers that are spawned together wake a thread only once.
const BURST_MAX: usize = 8;

type Handler = Arc<dyn Fn(Vec<Received>) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

impl Consumer {
    /// Runs up to `handlers` calls of `handler` at a time, each as a task, in the order that the subscription's type promises.
    ///
    /// `Ok` accepts the message. An error or a panic releases it with the subscription's backoff, or else with one from 100 ms to
    /// 10 s. A handler may also settle the message itself. It runs in the message's [context](Received::context).
    ///
    /// A handler that exceeds its [processing time](crate::ConsumerBuilder::processing_time_max) fails: its future is dropped.
    ///
    /// When `stop` is cancelled, no handler starts, the running ones finish, and the consumer is closed. Dropping the future
    /// cancels the handlers, and counts as a crash.
    ///
    /// # Errors
    /// `INVALID_REQUEST` unless `handlers` is 1 to 100,000. The error that has ended the consumer, or that of [`Self::close`].
    /// `DEADLINE_EXCEEDED` if [hung](crate::ConsumerBuilder::stop_timeout) handlers keep the pool from working or stopping. They block
    /// their threads, and so the runtime's shutdown: end the process with [`std::process::exit`].
    pub async fn run<H, F, E>(
        self,
        handlers: usize,
        stop: CancellationToken,
        handler: H,
    ) -> Result<(), Error>
    where
        H: Fn(Received) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        let handler = erased(move |mut one: Vec<Received>| handler(one.swap_remove(0)));
        run(self, handlers, None, stop, handler).await
    }

    /// Like [`Self::run`], with one call at a time for a [batch](Self::receive_batch). Its result applies to each message that
    /// the handler has not settled itself.
    ///
    /// # Errors
    /// As [`Self::run`], with `max` in place of `handlers`.
    pub async fn run_batches<H, F, E>(
        self,
        max: usize,
        wait: Duration,
        stop: CancellationToken,
        handler: H,
    ) -> Result<(), Error>
    where
        H: Fn(Vec<Received>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        run(self, 1, Some((max, wait)), stop, erased(handler)).await
    }
}

fn erased<F, E>(handler: impl Fn(Vec<Received>) -> F + Send + Sync + 'static) -> Handler
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: Display + 'static,
{
    Arc::new(move |messages: Vec<Received>| {
        handler(messages).map_err(|error: E| error.to_string()).boxed()
    })
}

/// Exclusive and failover subscriptions have a limit only if the application has set one.
fn limit_of(consumer: &Consumer) -> Limit {
    let time = match consumer.chosen_processing_time {
        _ if is_shared(&consumer.stored) => consumer.processing_limit,
        Some(time) => time,
        None => return Limit::Warn,
    };
    if time.is_zero() { Limit::None } else { Limit::Cancel(time) }
}

fn run(
    mut consumer: Consumer,
    handlers: usize,
    batch: Option<(usize, Duration)>,
    stop: CancellationToken,
    handler: Handler,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let limit = limit_of(&consumer);
        if let Limit::Cancel(time) = limit {
            consumer.processing_limit = time;
        }
        let mut pool = Pool {
            calls: Calls::new(limit, consumer.stop_timeout),
            processing: Operation::process(&consumer.topic.to_string(), &consumer.subscription),
            consumer,
            handler,
            handlers,
            idle: handlers,
            batch,
            burst: Vec::new(),
            alarm: Alarm::default(),
            busy: BTreeMap::new(),
            releases: Vec::new(),
            stopping: false,
            failure: None,
            logged_at: None,
            unlogged: 0,
        };
        let served = pool.serve(&stop).await;
        let drained = pool.drain(&stop).await;
        served.and(drained).and(pool.consumer.close().await)
    })
}

struct Pool {
    consumer: Consumer,
    handler: Handler,
    handlers: usize,
    /// A message that waits for its key has a handler too.
    idle: usize,
    batch: Option<(usize, Duration)>,
    /// The messages whose handlers are about to be spawned. Empty between two polls.
    burst: Vec<(Received, OrderKey)>,
    alarm: Alarm,
    calls: Calls,
    processing: Operation,
    /// On `Consume`: the keys in work, with the messages that wait for them, each with its segment's losses at that time.
    busy: BTreeMap<OrderKey, VecDeque<(Received, u64)>>,
    /// On `Consume`: the unanswered releases of ordered messages.
    releases: Vec<Settling>,
    stopping: bool,
    /// The reason for which the pool must end.
    failure: Option<Error>,
    logged_at: Option<Instant>,
    unlogged: u64,
}

impl Pool {
    async fn serve(&mut self, stop: &CancellationToken) -> Result<(), Error> {
        check_count("the number of handlers", self.handlers)?;
        check_count("the size of a batch", self.batch.map_or(1, |batch| batch.0))?;
        let Consumer { feed, topic, subscription, stored, processing_limit, .. } =
            &mut self.consumer;
        if !is_shared(stored) && self.handlers > feed.segments() {
            let names = (&*topic.to_string(), &**subscription);
            warn_of_idle_handlers(names, self.handlers, feed.segments());
        }
        if let Some(worker) = feed.worker() {
            worker.pool_limit = Some(*processing_limit);
        }
        feed.use_worker(if self.batch.is_some() { Order::Batches } else { Order::Pool });
        // A cancelled `receive_batch` has gathered these without regard to the pool's order.
        for message in std::mem::take(&mut self.consumer.gathered.messages) {
            self.releases.push(message.give_back(Duration::ZERO));
        }
        let mut stopped = pin!(stop.cancelled());
        poll_fn(|context| match stopped.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(Ok(())),
            Poll::Pending => self.poll(stop, context),
        })
        .await
    }

    /// Starts no more handlers, and waits for all but the hung ones.
    async fn drain(&mut self, stop: &CancellationToken) -> Result<(), Error> {
        self.stopping = true;
        if let Some(worker) = self.consumer.feed.worker() {
            worker.stop();
        }
        poll_fn(|context| {
            self.poll_calls(stop, context);
            if self.calls.is_drained() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        if self.calls.hung() > 0 { Err(self.hung_error()) } else { Ok(()) }
    }

    fn poll(
        &mut self,
        stop: &CancellationToken,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Error>> {
        loop {
            self.poll_calls(stop, context);
            if let Some(error) = self.failure.take() {
                return Poll::Ready(Err(error));
            }
            if stop.is_cancelled() {
                return Poll::Ready(Ok(()));
            }
            while let Some(release) = self.releases.last_mut() {
                let _or_not_held = ready!(Pin::new(release).poll(context));
                self.releases.pop();
            }
            if self.idle == 0 {
                return Poll::Pending;
            }
            if let Some((max, wait)) = self.batch {
                let batch = ready!(self.consumer.poll_batch(max, wait, &mut self.alarm, context))?;
                self.idle -= 1;
                self.spawn(batch, None);
                continue;
            }
            let taken = self.poll_burst(context);
            let mut burst = std::mem::take(&mut self.burst);
            let has_any = !burst.is_empty();
            for (message, key) in burst.drain(..) {
                self.spawn(vec![message], Some(key));
            }
            self.burst = burst;
            // A new handler wakes the pool only once `poll_calls` has seen it.
            if has_any && taken.is_pending() {
                continue;
            }
            ready!(taken)?;
        }
    }

    /// Takes the messages that are there already, as far as handlers are idle.
    fn poll_burst(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        for _ in 0..self.idle.min(BURST_MAX) {
            match ready!(self.consumer.feed.poll(Demand::of(self.idle), context)) {
                Next::Message(message) => self.on_message(message),
                Next::Failed(error) => return Poll::Ready(Err(error)),
                Next::End | Next::EndOfBatch => return Poll::Ready(Err(Error::Closed)),
            }
            if self.failure.is_some() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_calls(&mut self, stop: &CancellationToken, context: &mut Context<'_>) {
        while let Poll::Ready(event) = self.calls.poll(context) {
            self.stopping |= stop.is_cancelled();
            match event {
                Event::Ended(call, result) => self.on_ended(call, result),
                Event::Slow(slot) => {
                    let (topic, id) = (&self.consumer.topic, self.calls.get(slot).settlers[0].id());
                    tracing::warn!(%topic, %id, "a handler has run for 5 minutes, and blocks its segment; set processing_time_max to cancel such handlers");
                }
                Event::Overdue(slot, limit) => self.on_overdue(slot, limit),
                Event::Hung(slot) => self.on_hung(slot),
            }
        }
    }

    fn on_message(&mut self, message: Received) {
        let own = OrderKey::Message(message.id.segment, message.id.offset);
        let key = message.order_key(self.consumer.stored.r#type()).unwrap_or(own);
        let is_ordered = key.is_ordered();
        if is_ordered && let Some(waiting) = self.busy.get_mut(&key) {
            self.idle -= 1;
            let losses = message.settler.losses();
            return waiting.push_back((message, losses));
        }
        match self.calls.overdue_stage(&key) {
            // No other worker has taken it, and the order forbids another handler.
            Some(Stage::Hung) if is_ordered => {
                drop(message.give_back(Duration::ZERO));
                self.failure = Some(self.hung_error());
            }
            Some(Stage::Hung) => {
                let reason = "the handler of an earlier attempt still hangs";
                drop(message.settler.ask(Ask::Fail(reason.into())));
            }
            Some(_) => drop(message.give_back(PASS_OVER_FOR)),
            None if self.busy.contains_key(&key) => drop(message.give_back(PASS_OVER_FOR)),
            None => {
                self.occupy(key.clone());
                self.idle -= 1;
                self.burst.push((message, key));
            }
        }
    }

    /// No other message with this key starts until [`Self::vacate`].
    fn occupy(&mut self, key: OrderKey) {
        match self.consumer.feed.worker() {
            Some(worker) => worker.on_busy(key),
            None => drop(self.busy.insert(key, VecDeque::new())),
        }
    }

    fn vacate(&mut self, key: OrderKey, has_failed: bool) {
        match self.consumer.feed.worker() {
            Some(worker) => worker.on_idle(&key),
            None => self.pass_on(key, has_failed),
        }
    }

    fn spawn(&mut self, mut messages: Vec<Received>, key: Option<OrderKey>) {
        let settlers: Vec<Settler> = messages.iter_mut().map(|one| one.settler.watch()).collect();
        let mut spans: Vec<_> = messages.iter().filter_map(Received::process_span).collect();
        // The messages of a batch belong to different traces.
        let context = match (&messages[..], self.batch) {
            ([one], None) => propagation::extract(one.record(), spans.first()),
            _ => opentelemetry::Context::new(),
        };
        let handler = Arc::clone(&self.handler);
        self.calls.spawn((settlers, key, messages[0].attempt), async move {
            let call = async move { handler(messages).await };
            let call = opentelemetry::trace::FutureExt::with_context(call, context);
            let result = match AssertUnwindSafe(call).catch_unwind().await {
                Ok(result) => result,
                Err(panic) => Err(panic_words(&*panic)),
            };
            if let Err(error) = &result {
                for span in &mut spans {
                    span.failed(error.clone());
                }
            }
            result
        });
    }

    fn on_ended(&mut self, call: Call, result: Option<Result<(), String>>) {
        self.idle += 1;
        let Call { settlers, key, stage, started_at, .. } = call;
        let failure = match (&stage, &result) {
            (Stage::Running, Some(Ok(()))) => None,
            (Stage::Running, Some(Err(_))) => Some("handler"),
            (Stage::Running, None) => Some("closed"),
            (Stage::Overdue { .. } | Stage::Hung, _) => Some(Reason::DeadlineExceeded.as_str()),
        };
        self.processing.time(started_at, failure);
        let is_ordered = key.as_ref().is_none_or(OrderKey::is_ordered);
        let has_failed = match (stage, result) {
            (Stage::Running, Some(Ok(()))) => self.settle(&settlers, None, is_ordered),
            (Stage::Running, Some(Err(error))) => {
                self.log(&settlers, &error);
                self.settle(&settlers, Some(shortened(error).into()), is_ordered)
            }
            // The runtime is shutting down.
            (Stage::Running, None) => return self.failure = Some(Error::Closed),
            (Stage::Overdue { .. } | Stage::Hung, _) => {
                self.report_overdue();
                true
            }
        };
        if let Some(key) = key {
            self.vacate(key, has_failed);
        }
    }

    /// Fails the call's messages and their transactions. Its key stays occupied, because the handler may go on until it yields.
    fn on_overdue(&mut self, slot: usize, limit: Duration) {
        self.report_overdue();
        let call = self.calls.get(slot);
        let (settlers, key) = (call.settlers.clone(), call.key.clone());
        let (topic, id) = (&self.consumer.topic, settlers[0].id());
        tracing::warn!(
            %topic, segment = id.segment, offset = id.offset, attempt = call.attempt, messages = settlers.len(), ?limit,
            "a handler did not finish in time and is cancelled; if it needs longer, raise processing_time_max or call extend"
        );
        let reason = format!("the handler did not finish within {} s", limit.as_secs_f64());
        let is_ordered = key.as_ref().is_none_or(OrderKey::is_ordered);
        let mut transactions =
            Vec::from_iter(settlers.iter().filter_map(|it| it.watched()?.transaction()));
        transactions.dedup_by_key(|it| Arc::as_ptr(it));
        transactions.iter().for_each(|it| it.on_overdue(&reason));
        self.settle(&settlers, Some(reason.into()), is_ordered);
        self.calls.get(slot).cancel();
        if let Some(key) = key {
            self.pass_on(key.clone(), true);
            self.occupy(key);
        }
    }

    /// From here on the messages of the call's key reach [`Self::on_message`], which does not wait for the handler.
    fn on_hung(&mut self, slot: usize) {
        let call = self.calls.get(slot);
        let (topic, id) = (&self.consumer.topic, call.settlers[0].id());
        tracing::warn!(%topic, %id, "a cancelled handler still blocks its thread; move blocking calls out of the handler, or give them a timeout");
        if let Some(key) = call.key.clone() {
            self.vacate(key, true);
        }
        if self.calls.hung() == self.handlers {
            self.failure = Some(self.hung_error());
        }
    }

    fn report_overdue(&mut self) {
        if let Some(worker) = self.consumer.feed.worker() {
            worker.set_overdue(self.calls.overdue());
        }
    }

    fn hung_error(&self) -> Error {
        let named = self.calls.hung_messages().take(NAMED_MAX).map(|id| id.to_string());
        let (named, Consumer { topic, stop_timeout, .. }) =
            (Vec::from_iter(named).join(", "), &self.consumer);
        let words = format!(
            "handlers of {topic} still hang {stop_timeout:?} after they were cancelled (messages {named}): restart the process"
        );
        Error::refused(Reason::DeadlineExceeded, words)
    }

    /// Accepts the messages that the handler has not settled itself, or fails them with its error. Returns whether the messages that
    /// follow them must go back.
    fn settle(&mut self, settlers: &[Settler], error: Option<Arc<str>>, is_ordered: bool) -> bool {
        let mut has_failed = error.is_some();
        let verdict = error.clone().map_or(Ask::Accept, Ask::Fail);
        let keeps_order = is_ordered && self.consumer.feed.worker().is_none();
        self.cork(true);
        for settler in settlers {
            let watched = settler.watched().inspect(|it| it.on_handler_ended(error.as_ref()));
            let own = watched.and_then(Watched::verdict);
            let ask = own.unwrap_or(&verdict);
            if keeps_order && ask.releases() {
                // A repeated request joins the handler's own.
                self.releases.push(settler.ask(ask.clone()));
                has_failed = true;
            } else if own.is_none() {
                settler.tell(ask.clone()); // `close` waits for it
            }
        }
        self.cork(false);
        has_failed
    }

    /// The server must see the failure of a batch as a whole.
    fn cork(&mut self, is_corked: bool) {
        if self.batch.is_some()
            && let Some(worker) = self.consumer.feed.worker()
        {
            worker.cork(is_corked);
        }
    }

    /// Starts the next message of a key. After a failure, or if that message has expired or may have been revoked, all of them go back.
    fn pass_on(&mut self, key: OrderKey, has_failed: bool) {
        let mut waiting = self.busy.remove(&key).unwrap_or_default();
        let is_held = waiting.front().is_some_and(|(next, losses)| {
            next.settler.losses() == *losses && next.expires_at.is_none_or(|at| Instant::now() < at)
        });
        if is_held
            && !has_failed
            && !self.stopping
            && let Some((next, _)) = waiting.pop_front()
        {
            self.busy.insert(key.clone(), waiting);
            return self.spawn(vec![next], Some(key));
        }
        for (message, _) in waiting {
            self.idle += 1;
            self.releases.push(message.give_back(Duration::ZERO));
        }
    }

    fn log(&mut self, settlers: &[Settler], error: &str) {
        let now = Instant::now();
        if self.logged_at.is_some_and(|at| now < at + LOG_EVERY) {
            self.unlogged += 1;
            return;
        }
        self.logged_at = Some(now);
        let (topic, not_logged) = (&self.consumer.topic, std::mem::take(&mut self.unlogged));
        let (id, messages) = (settlers[0].id(), settlers.len());
        tracing::warn!(%topic, %id, messages, error, not_logged, "a handler failed");
    }
}

fn panic_words(panic: &(dyn Any + Send)) -> String {
    let owned = panic.downcast_ref::<String>().map(String::as_str);
    format!("panic: {}", owned.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no message"))
}

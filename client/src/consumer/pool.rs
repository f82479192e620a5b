//! Runs handlers: a pool for single messages, or one handler for batches.
//!
//! A key is busy until its handler returns. On `Work` the source passes over the jobs of busy keys. On `Consume` they wait here, and
//! nothing starts between a release and its answer, which follows the revocation of the key's later messages.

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
use geminga_runtime::waits::Alarm;
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    Consumer, Demand, Next, Received, Settling,
    asked::Ask,
    batch::check_count,
    received::{OrderKey, Settler},
    shortened,
    work::Order,
};
use crate::{error::Error, propagation};

/// At most one failure is logged in this time, because many messages may fail together.
const LOG_EVERY: Duration = Duration::from_secs(1);

type Handler = Arc<dyn Fn(Vec<Received>) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

impl Consumer {
    /// Runs up to `handlers` calls of `handler` at a time, each as a task, in the order that the subscription's type promises.
    ///
    /// `Ok` accepts the message. An error or a panic releases it with the subscription's backoff, or else with one from 100 ms to
    /// 10 s. A handler may also settle the message itself. It runs in the message's [context](Received::context).
    ///
    /// When `stop` is cancelled, no handler starts, the running ones finish, and the consumer is closed. Dropping the future
    /// cancels the handlers, and counts as a crash.
    ///
    /// # Errors
    /// `INVALID_REQUEST` unless `handlers` is 1 to 100,000. The error that has ended the consumer, or that of [`Self::close`].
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

fn run(
    consumer: Consumer,
    handlers: usize,
    batch: Option<(usize, Duration)>,
    stop: CancellationToken,
    handler: Handler,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let mut pool = Pool {
            consumer,
            handler,
            idle: handlers,
            batch,
            alarm: Alarm::default(),
            running: JoinSet::new(),
            busy: BTreeMap::new(),
            releases: Vec::new(),
            stopping: false,
            logged_at: None,
            unlogged: 0,
        };
        let served = pool.serve(&stop).await;
        pool.stopping = true;
        if let Some(worker) = pool.consumer.feed.worker() {
            worker.stop();
        }
        while let Some(joined) = pool.running.join_next().await {
            if let Ok(ended) = joined {
                pool.on_ended(ended);
            }
        }
        served.and(pool.consumer.close().await)
    })
}

struct Pool {
    consumer: Consumer,
    handler: Handler,
    /// A message that waits for its key has a handler too.
    idle: usize,
    batch: Option<(usize, Duration)>,
    alarm: Alarm,
    running: JoinSet<Ended>,
    /// On `Consume`: the keys in work, with the messages that wait for them, each with its segment's losses at that time.
    busy: BTreeMap<OrderKey, VecDeque<(Received, u64)>>,
    /// On `Consume`: the unanswered releases of ordered messages.
    releases: Vec<Settling>,
    stopping: bool,
    logged_at: Option<Instant>,
    unlogged: u64,
}

/// A call of the handler that has returned.
struct Ended {
    settlers: Vec<Settler>,
    key: Option<OrderKey>,
    result: Result<(), String>,
}

impl Pool {
    async fn serve(&mut self, stop: &CancellationToken) -> Result<(), Error> {
        check_count("the number of handlers", self.idle)?;
        check_count("the size of a batch", self.batch.map_or(1, |batch| batch.0))?;
        let order = if self.batch.is_some() { Order::Batches } else { Order::Pool };
        self.consumer.feed.use_worker(order);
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

    fn poll(
        &mut self,
        stop: &CancellationToken,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Error>> {
        loop {
            while let Poll::Ready(Some(joined)) = self.running.poll_join_next(context) {
                self.stopping = stop.is_cancelled();
                // A handler's task is cancelled only with its runtime.
                self.on_ended(joined.map_err(|_| Error::Closed)?);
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
            match ready!(self.consumer.feed.poll(Demand::of(self.idle), context)) {
                Next::Message(message) => self.on_message(message),
                Next::Failed(error) => return Poll::Ready(Err(error)),
                Next::End | Next::EndOfBatch => return Poll::Ready(Err(Error::Closed)),
            }
        }
    }

    fn on_message(&mut self, message: Received) {
        self.idle -= 1;
        let kind = self.consumer.stored.r#type();
        let key = message.order_key(kind);
        if let Some((key, worker)) = key.as_ref().zip(self.consumer.feed.worker()) {
            worker.on_busy(key.clone());
        } else if let Some(key) = &key {
            if let Some(waiting) = self.busy.get_mut(key) {
                let losses = message.settler.losses();
                return waiting.push_back((message, losses));
            }
            self.busy.insert(key.clone(), VecDeque::new());
        }
        self.spawn(vec![message], key);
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
        self.running.spawn(async move {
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
            Ended { settlers, key, result }
        });
    }

    fn on_ended(&mut self, Ended { settlers, key, result }: Ended) {
        self.idle += 1;
        let mut has_failed = result.is_err();
        let verdict = match result {
            Ok(()) => Ask::Accept,
            Err(error) => {
                self.log(&settlers, &error);
                Ask::Fail(shortened(error).into())
            }
        };
        let keeps_order =
            self.consumer.feed.worker().is_none() && (key.is_some() || self.batch.is_some());
        self.cork(true);
        for settler in &settlers {
            let own = settler.verdict();
            let ask = own.unwrap_or(&verdict);
            if keeps_order && ask.releases() {
                // A repeated request joins the handler's own.
                self.releases.push(settler.ask(ask.clone()));
                has_failed = true;
            } else if own.is_none() {
                drop(settler.ask(ask.clone())); // `close` waits for it
            }
        }
        self.cork(false);
        let Some(key) = key else { return };
        match self.consumer.feed.worker() {
            Some(worker) => worker.on_idle(&key),
            None => self.pass_on(key, has_failed),
        }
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

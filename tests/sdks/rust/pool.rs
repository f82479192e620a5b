//! Worker pools, whose handlers wait for the suite, and the contexts of traces.

use std::cell::Cell;

use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use geminga_client::{
    CancellationToken, Consumer, Error, Received,
    opentelemetry::{
        Context, KeyValue, SpanId, TraceFlags, TraceId,
        baggage::BaggageExt,
        trace::{SpanContext, TraceContextExt, TraceState},
    },
};
use geminga_runtime::tasks::Tasks;
use serde_json::{Value, json};
use tokio::sync::{Mutex, mpsc, oneshot};

use super::json::{Fields, message};

pub(super) struct Pool {
    /// The lock is fair, so `job`s are answered in their order.
    jobs: Mutex<mpsc::Receiver<Job>>,
    stop: CancellationToken,
    ended: Shared<BoxFuture<'static, Result<(), Error>>>,
    tasks: Tasks,
}

/// A call of a handler.
pub(super) struct Job {
    pub(super) shown: Value,
    pub(super) context: Context,
    finish: Cell<Option<oneshot::Sender<Result<(), String>>>>,
}

impl Job {
    pub(super) fn finish(&self, error: Option<&str>) {
        let result = error.map_or(Ok(()), |error| Err(error.to_owned()));
        let _or_cancelled = self.finish.take().expect("a job ends once").send(result);
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.tasks.abort();
    }
}

impl Pool {
    pub(super) fn start(consumer: Consumer, fields: &Fields) -> Self {
        let (stop, (calls, jobs)) = (CancellationToken::new(), mpsc::channel(1_000));
        let run = match fields.number("batch_max").zip(fields.time("batch_wait_ms")) {
            Some((max, wait)) => {
                let handler = move |batch| handle(calls.clone(), batch);
                consumer.run_batches(max as usize, wait, stop.clone(), handler).boxed()
            }
            None => {
                let handler = move |one| handle(calls.clone(), vec![one]);
                consumer.run(fields.id("handlers") as usize, stop.clone(), handler).boxed()
            }
        };
        let (ended, tasks) = (run.shared(), Tasks::new("pool"));
        tasks.spawn("pool", ended.clone().map(drop));
        Self { jobs: Mutex::new(jobs), stop, ended, tasks }
    }

    pub(super) async fn job(&self) -> Result<Job, Error> {
        match self.jobs.lock().await.recv().await {
            Some(job) => Ok(job),
            None => self.ended.clone().await.and(Err(Error::Closed)),
        }
    }

    pub(super) async fn close(&self) -> Result<(), Error> {
        self.stop.cancel();
        self.ended.clone().await
    }
}

async fn handle(calls: mpsc::Sender<Job>, messages: Vec<Received>) -> Result<(), String> {
    let (context, (finish, finished)) = (Context::current(), oneshot::channel());
    let shown = json!({"messages": show_all(&messages), "trace": show_trace(&context)});
    let job = Job { shown, context, finish: Cell::new(Some(finish)) };
    calls.send(job).await.map_err(|error| error.to_string())?;
    finished.await.map_err(|error| error.to_string())?
}

pub(super) fn show_all(messages: &[Received]) -> Vec<Value> {
    messages
        .iter()
        .map(|one| message(one.id, one.record(), one.publish_time_ms, one.attempt))
        .collect()
}

fn show_trace(context: &Context) -> Value {
    let span = context.span().span_context().clone();
    if !span.is_valid() {
        return Value::Null;
    }
    let parent = format!("00-{}-{}-{:02x}", span.trace_id(), span.span_id(), span.trace_flags());
    json!({"traceparent": parent, "baggage": context.baggage().to_string()})
}

/// The context that a request's `trace` describes.
pub(super) fn context_of(trace: &Value) -> Option<Context> {
    let parts: Vec<&str> = trace["traceparent"].as_str()?.split('-').collect();
    let (trace_id, span_id) = (TraceId::from_hex(parts[1]).ok()?, SpanId::from_hex(parts[2]).ok()?);
    let flags = TraceFlags::default().with_sampled(parts[3] == "01");
    let span = SpanContext::new(trace_id, span_id, flags, true, TraceState::default());
    let members = trace["baggage"].as_str().unwrap_or_default().split(',');
    let pairs = members.filter_map(|member| member.split_once('='));
    let baggage = pairs.map(|(name, value)| KeyValue::new(name.to_owned(), value.to_owned()));
    Some(Context::new().with_remote_span_context(span).with_baggage(baggage))
}

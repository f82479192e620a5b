//! An SDK as the rows see it: a driver's process, asked in JSON.

use std::{
    collections::BTreeMap,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::Child,
    sync::{mpsc, oneshot},
    task::yield_now,
    time::{sleep, timeout},
};

use crate::{harness::TIMEOUT, language::Language};

/// Requests that a row may ask ahead of the driver.
const REQUESTS_MAX: usize = 100_000;
/// Longer than the timers after which an SDK acts by itself: its linger times and first retries.
const SHORT_TIMERS: Duration = Duration::from_millis(400);
/// Turns of a row's runtime in which its tasks pass on all that is in their sockets and pipes.
const TURNS: u32 = 32;

type Waiting = Arc<Mutex<BTreeMap<u64, oneshot::Sender<Value>>>>;

/// Killed when it is dropped.
pub(crate) struct Sdk {
    child: Child,
    requests: mpsc::Sender<String>,
    waiting: Waiting,
    next_id: AtomicU64,
    log: Arc<Mutex<Vec<String>>>,
}

impl Sdk {
    /// Starts a driver and connects it, with these fields of `connect`.
    pub(crate) async fn connect(language: Language, fields: Value) -> Self {
        let sdk = Self::start(language);
        sdk.ask("connect", fields).ok().await;
        sdk
    }

    fn start(language: Language) -> Self {
        let mut command = language.driver();
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true);
        let mut child = command.spawn().expect("the driver starts");
        let (mut input, output) = (child.stdin.take().expect("piped"), child.stdout.take());
        let (requests, mut unwritten) = mpsc::channel::<String>(REQUESTS_MAX);
        tokio::spawn(async move {
            while let Some(line) = unwritten.recv().await
                && input.write_all(line.as_bytes()).await.is_ok()
            {}
        });
        let waiting = Waiting::default();
        let answered = Arc::clone(&waiting);
        tokio::spawn(async move {
            let mut lines = BufReader::new(output.expect("piped")).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let answer: Value = serde_json::from_str(&line).expect("the driver writes JSON");
                let waits = answer["id"].as_u64().and_then(|id| answered.lock().remove(&id));
                let _or_not_awaited = waits.expect("one answer for each request").send(answer);
            }
            answered.lock().clear();
        });
        let log = Arc::<Mutex<Vec<String>>>::default();
        let (logged, errors) = (Arc::clone(&log), child.stderr.take().expect("piped"));
        tokio::spawn(async move {
            let mut lines = BufReader::new(errors).split(b'\n');
            while let Ok(Some(line)) = lines.next_segment().await {
                let line = String::from_utf8_lossy(&line).into_owned();
                eprintln!("{line}");
                logged.lock().push(line);
            }
        });
        Self { child, requests, waiting, next_id: AtomicU64::new(1), log }
    }

    /// As [`Self::connect`], to one plain `host:port`.
    pub(crate) async fn at(language: Language, address: &str) -> Self {
        Self::connect(language, json!({"servers": format!("http://{address}")})).await
    }

    /// Sends a request now; its answer may be awaited later.
    pub(crate) fn ask(&self, op: &'static str, fields: Value) -> Request {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        self.waiting.lock().insert(id, answer);
        let line = with(fields, json!({"id": id, "op": op})).to_string() + "\n";
        self.requests.try_send(line).expect("the driver reads");
        Request { id, op, answered }
    }

    /// Opens a producer, consumer or reader, and returns its name.
    pub(crate) async fn open(&self, op: &'static str, fields: Value) -> u64 {
        self.ask(op, fields).opened().await
    }

    pub(crate) fn send(&self, producer: u64, value: impl AsRef<[u8]>) -> Request {
        self.ask("send", json!({"producer": producer, "value": encode(value)}))
    }

    pub(crate) fn send_keyed(
        &self,
        producer: u64,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Request {
        self.ask("send", json!({"producer": producer, "key": encode(key), "value": encode(value)}))
    }

    pub(crate) fn ask_receive(&self, source: u64) -> Request {
        self.ask("receive", json!({"source": source}))
    }

    pub(crate) async fn receive(&self, source: u64) -> Message {
        self.ask_receive(source).message().await
    }

    pub(crate) fn settle(&self, message: &Message, verb: &str, fields: Value) -> Request {
        self.ask("settle", with(fields, json!({"message": message.id, "verb": verb})))
    }

    pub(crate) fn accept(&self, message: &Message) -> Request {
        self.settle(message, "accept", json!({}))
    }

    pub(crate) fn send_in(&self, txn: u64, producer: u64, value: &str) -> Request {
        self.ask("send", json!({"txn": txn, "producer": producer, "value": encode(value)}))
    }

    pub(crate) async fn accept_in(&self, txn: u64, message: &Message) {
        self.settle(message, "accept", json!({"txn": txn})).ok().await;
    }

    pub(crate) fn commit(&self, txn: u64) -> Request {
        self.ask("commit", json!({"txn": txn}))
    }

    pub(crate) fn abort(&self, txn: u64) -> Request {
        self.ask("abort", json!({"txn": txn}))
    }

    pub(crate) fn close(&self, object: u64) -> Request {
        self.ask("close", json!({"object": object}))
    }

    /// The lines on the driver's standard error so far that contain this text.
    pub(crate) fn logged(&self, text: &str) -> usize {
        self.log.lock().iter().filter(|line| line.contains(text)).count()
    }

    fn pid(&self) -> u32 {
        self.child.id().expect("the driver runs")
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.pid().cast_signed()).expect("a pid");
        kill_process(pid, signal).expect("the driver runs");
    }

    /// The result of `event`, if it happens before the driver has done all that it can do without further input.
    ///
    /// Requests run concurrently, so no marker can follow what an SDK must hold back. The kernel knows when it has no work left.
    pub(crate) async fn until_idle<T>(&self, event: impl Future<Output = T>) -> Option<T> {
        let idle = async {
            self.all_threads_sleep().await;
            sleep(SHORT_TIMERS).await;
            self.all_threads_sleep().await;
        };
        tokio::select! {
            biased;
            result = event => Some(result),
            idle = timeout(TIMEOUT, idle) => {
                idle.expect("the driver becomes idle");
                None
            }
        }
    }

    /// Waits until no thread of the driver wakes while the row's tasks write its input and read its output.
    async fn all_threads_sleep(&self) {
        loop {
            let before = self.switches_if_asleep();
            for _ in 0..TURNS {
                yield_now().await;
            }
            if before.is_some() && before == self.switches_if_asleep() {
                return;
            }
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// The context switches of each thread; none if one runs, or waits for a processor or a disk.
    fn switches_if_asleep(&self) -> Option<Vec<String>> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid())).expect("it runs");
        let switches = threads.map(|thread| {
            let status = std::fs::read_to_string(thread.ok()?.path().join("status")).ok()?;
            let counts = status.lines().filter(|line| line.contains("ctxt_switches"));
            status.contains("State:\tS").then(|| counts.collect::<String>())
        });
        switches.collect()
    }

    pub(crate) async fn usage(&self) -> Usage {
        let tasks = self.ask("usage", json!({})).ok().await["tasks"].as_u64().expect("a number");
        let process = format!("/proc/{}", self.pid());
        let status = std::fs::read_to_string(format!("{process}/status")).expect("it runs");
        let number = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).expect("reported");
            line.trim().trim_end_matches(" kB").parse().expect("a number")
        };
        let descriptors = std::fs::read_dir(format!("{process}/fd")).expect("it runs").count();
        let (memory_kib, threads) = (number("VmRSS:"), number("Threads:"));
        Usage { memory_kib, threads, descriptors: descriptors as u64, tasks }
    }
}

/// The resources that a driver's process holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) memory_kib: u64,
    pub(crate) threads: u64,
    pub(crate) descriptors: u64,
    pub(crate) tasks: u64,
}

/// A request that was sent.
pub(crate) struct Request {
    id: u64,
    op: &'static str,
    answered: oneshot::Receiver<Value>,
}

impl Request {
    pub(crate) async fn answer(self) -> Result<Value, Failure> {
        let Self { op, answered, .. } = self;
        let answer = timeout(2 * TIMEOUT, answered).await.unwrap_or_else(|_| panic!("{op} hangs"));
        let mut answer = answer.unwrap_or_else(|_| panic!("the driver ended in {op}"));
        match answer.get_mut("ok") {
            Some(ok) => Ok(ok.take()),
            None => Err(serde_json::from_value(answer["error"].take()).expect("an error")),
        }
    }

    pub(crate) async fn ok(self) -> Value {
        let op = self.op;
        self.answer().await.unwrap_or_else(|failure| panic!("{op} fails: {failure:?}"))
    }

    pub(crate) async fn failure(self) -> Failure {
        let op = self.op;
        self.answer().await.expect_err(&format!("{op} should fail"))
    }

    /// The reason of a refusal.
    pub(crate) async fn reason(self) -> String {
        let failure = self.failure().await;
        assert_eq!(failure.kind, "refused", "{failure:?}");
        failure.reason.expect("a refusal has a reason")
    }

    /// The name of what it has opened.
    pub(crate) async fn opened(self) -> u64 {
        let id = self.id;
        self.ok().await;
        id
    }

    pub(crate) async fn message(self) -> Message {
        Message { id: self.id, fields: self.ok().await }
    }

    /// The offset of a receipt.
    pub(crate) async fn offset(self) -> Option<u64> {
        self.ok().await["offset"].as_u64()
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn is_answered(&self) -> bool {
        !self.answered.is_empty()
    }
}

#[derive(Debug, serde::Deserialize)]
pub(crate) struct Failure {
    pub(crate) kind: String,
    pub(crate) reason: Option<String>,
    pub(crate) retry: String,
    pub(crate) text: String,
}

/// A message that the application has received.
#[derive(Debug)]
pub(crate) struct Message {
    id: u64,
    pub(crate) fields: Value,
}

impl Message {
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn number(&self, field: &str) -> u64 {
        self.fields[field].as_u64().unwrap_or_else(|| panic!("{self:?} has no {field}"))
    }

    pub(crate) fn offset(&self) -> u64 {
        self.number("offset")
    }

    pub(crate) fn bytes(&self, field: &str) -> Vec<u8> {
        decode(self.fields[field].as_str().unwrap_or_else(|| panic!("{self:?} has no {field}")))
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.bytes("value")).expect("text")
    }
}

pub(crate) fn encode(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

pub(crate) fn decode(text: &str) -> Vec<u8> {
    STANDARD.decode(text).expect("base64")
}

/// An object with more fields.
pub(crate) fn with(mut object: Value, more: Value) -> Value {
    let Value::Object(more) = more else { panic!("{more} is no object") };
    object.as_object_mut().expect("an object").extend(more);
    object
}

//! One connection on the bookie's side, served by one loop. The bookie's answers may complete in any order.

use std::{
    collections::VecDeque,
    convert::Infallible,
    future::poll_fn,
    io,
    sync::atomic::Ordering,
    task::{Context, Poll},
};

use bytes::Buf;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use geminga_runtime::waits::{Alarm, PollOnWake};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::Instant,
};

use super::{Held, Server, USUAL_ENTRY_BYTES_MAX};
use crate::bookie_rpc::{
    AddAnswer, AddReply, AddRequest, Adds, EntryAnswer, ReadRequest, RunAnswer,
    frame::{Frame, FrameError, Inbox, Kind, Outbox},
    transfer::{ping, transfer},
    wire::{Reply, Request},
    wire_batches::{StoredIds, decode_writes},
};

/// The bytes that a request is charged besides its own size.
const REQUEST_BYTES: usize = 512;
/// A READ is cut to this many payload bytes (and one entry more), so that its answer fits a frame, bytes.
const READ_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The maximum number of reads that wait for capacity. Beyond that, nothing more is read from the connection.
const READS_WAITING_MAX: usize = 1_024;
/// The reads that a connection whose answers are all written may run, whatever the others hold. Fencing reads also wait for a sync.
const READS_MIN: usize = 4;
const FENCING_READS_MIN: usize = 16;
/// With so much beyond the budget for answers, a connection runs one plain read at a time. Each broker may have many connections.
const EXCESS_BYTES_MAX: usize = 32 * USUAL_ENTRY_BYTES_MAX;
/// The bytes charged in advance for an answer with a list. Most are far smaller.
const LIST_BYTES: usize = 64 * 1024;
/// The most answers that are processed before the socket is served again.
const ANSWERS_PER_TURN: usize = 256;
/// The same for adds, whose answers are small.
const ADDS_PER_TURN: usize = 4_096;
/// The requests for which a list keeps memory after a burst.
const IDLE_CAPACITY: usize = 64;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
    #[error("the bookie is stopping")]
    Closing,
    #[error("the peer closed it")]
    Closed,
    #[error("it broke: {0}")]
    Broken(#[from] io::Error),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("the peer does not take its answers")]
    Stalled,
    #[error("the peer is silent")]
    Silent,
}

/// An answer, the request's id, and what the request was charged.
struct Answered {
    id: u64,
    reply: Reply,
    charge: usize,
    read: bool,
}

pub(super) struct Connection<'a> {
    shared: &'a Server,
    answers: FuturesUnordered<BoxFuture<'static, Answered>>,
    /// Adds in flight, by their id and charge.
    adds: Adds<(u64, usize)>,
    /// Verified adds of one read from the socket, which the bookie gets together, and their charge.
    arrived: Vec<(AddRequest, AddReply)>,
    arrived_bytes: usize,
    /// The peer has sent a `Writes` frame, and so understands `Stored`.
    has_batches: bool,
    outbox: Outbox,
    /// Requests that are not answered.
    held: Held,
    /// Reads may use half of the capacity. Further reads wait here, fencing ones first, without blocking the adds behind them.
    reads_waiting: VecDeque<(u64, ReadRequest)>,
    reads_held: usize,
    reads_running: usize,
    /// The outbox and the running reads. A read may return one entry more than it asks for, whose size only the bookie knows.
    of_answers: Held,
}

impl<'a> Connection<'a> {
    pub(super) fn new(shared: &'a Server) -> Self {
        Self {
            shared,
            answers: FuturesUnordered::new(),
            adds: Adds::default(),
            arrived: Vec::new(),
            arrived_bytes: 0,
            has_batches: false,
            outbox: Outbox::default(),
            held: Held::new(&shared.memory),
            reads_waiting: VecDeque::new(),
            reads_held: 0,
            reads_running: 0,
            of_answers: Held::new(&shared.answers),
        }
    }

    pub(super) async fn run(
        mut self,
        reader: &mut (impl AsyncRead + Unpin),
        writer: &mut (impl AsyncWrite + Unpin),
    ) -> End {
        let Err(end) = self.converse(reader, writer).await;
        end
    }

    async fn converse(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        writer: &mut (impl AsyncWrite + Unpin),
    ) -> Result<Infallible, End> {
        let Server { config, metrics, closing, memory, .. } = self.shared;
        let mut inbox = Inbox::new(self.shared.buffers.clone());
        let mut heard = Instant::now();
        // The time since which answers have been waiting and the socket has accepted none.
        let mut stalled: Option<Instant> = None;
        let mut alarm = Alarm::default();
        let mut closed = PollOnWake::new(closing.cancelled());
        let mut requests: Vec<(u64, Request)> = Vec::new();
        loop {
            self.begin_reads()?;
            let here = self.held.bytes + self.outbox.remaining() < config.connection_bytes_max
                && self.reads_waiting.len() < READS_WAITING_MAX;
            let reads = here && memory.has_capacity();
            let now = Instant::now();
            stalled = self.outbox.has_remaining().then(|| stalled.unwrap_or(now));
            let cut_at = stalled.map(|since| since + config.write_stall);
            if cut_at.is_some_and(|at| now >= at) {
                return Err(End::Stalled);
            }
            if !reads {
                heard = now; // nothing is read from the peer: it cannot be called silent
            } else if now >= heard + config.silence_max {
                return Err(End::Silent);
            }
            let silent_at = heard + config.silence_max;
            let wake_at = cut_at.unwrap_or(silent_at).min(silent_at);
            let inbox_now = reads.then_some(&mut inbox);
            let moved = tokio::select! {
                biased;
                () = &mut closed => return Err(End::Closing),
                first = poll_fn(|context| self.adds.poll_next(context)) => {
                    poll_fn(|context| Poll::Ready(self.answer_adds(first.clone(), context))).await?;
                    continue;
                }
                Some(answered) = self.answers.next() => {
                    self.take_answers(answered)?;
                    continue;
                }
                moved = transfer(reader, inbox_now, writer, &mut self.outbox) => moved?,
                () = memory.capacity(), if here && !reads => continue,
                () = alarm.no_later_than(wake_at, now) => continue,
            };
            if moved.written > 0 {
                metrics.bytes_out.inc_by(moved.written as u64);
                stalled = None;
            }
            let Some(count) = moved.read else { continue };
            if count == 0 {
                return Err(End::Closed);
            }
            metrics.bytes_in.inc_by(count as u64);
            heard = Instant::now();
            while let Some(frame) = inbox.next_frame()? {
                metrics.frames_in.inc();
                self.decode(frame, heard, &mut requests)?;
                for (id, request) in requests.drain(..) {
                    self.hear(id, request)?;
                }
            }
            requests.shrink_to(IDLE_CAPACITY);
            self.submit_arrived();
        }
    }

    fn decode(
        &mut self,
        frame: Frame,
        now: Instant,
        requests: &mut Vec<(u64, Request)>,
    ) -> Result<(), FrameError> {
        match frame.kind {
            Kind::Ping => ping(Kind::Pong, &mut self.outbox),
            Kind::Pong => Ok(()),
            Kind::Writes => {
                self.has_batches = true;
                decode_writes(frame, now, requests)
            }
            _ => {
                let (id, request) = Request::decode(frame, now)?;
                requests.push((id.unwrap_or_default(), request));
                Ok(())
            }
        }
    }

    /// Gathers consecutive adds. Requests keep their order, because each call to the bookie is enqueued when it returns.
    fn hear(&mut self, id: u64, request: Request) -> Result<(), End> {
        match request {
            Request::Add(add) if add.entry.verify().is_ok() => {
                let charge = add.entry.encoded_len() + REQUEST_BYTES;
                let reply = self.adds.expect(add.deadline, (id, charge));
                self.arrived.push((add, reply));
                self.arrived_bytes += charge;
                Ok(())
            }
            other => {
                self.submit_arrived();
                self.carry_out(id, other)
            }
        }
    }

    fn submit_arrived(&mut self) {
        if self.arrived.is_empty() {
            return;
        }
        self.held.take(std::mem::take(&mut self.arrived_bytes));
        for future in self.shared.bookie.submit_all(&mut self.arrived) {
            self.adds.drive(future);
        }
        self.arrived.shrink_to(IDLE_CAPACITY);
    }

    /// Takes the answers to all adds that have one. Those that are stored share a frame.
    fn answer_adds(
        &mut self,
        first: ((u64, usize), AddAnswer),
        context: &mut Context<'_>,
    ) -> Result<(), End> {
        let others = std::iter::from_fn(|| match self.adds.poll_next(context) {
            Poll::Ready(answered) => Some(answered),
            Poll::Pending => None,
        });
        let (mut stored, mut bytes, mut frames) = (StoredIds::default(), 0usize, 0u64);
        for ((id, charge), answer) in std::iter::once(first).chain(others).take(ADDS_PER_TURN) {
            bytes += charge;
            if self.has_batches && matches!(answer, AddAnswer::Ok) {
                stored.push(id);
            } else {
                frames += 1;
                Reply::Add(answer).encode(id, &mut self.outbox)?;
            }
        }
        if !stored.is_empty() {
            frames += 1;
            stored.encode(&mut self.outbox)?;
        }
        self.held.give_back(bytes);
        self.shared.metrics.frames_out.inc_by(frames);
        Ok(())
    }

    fn carry_out(&mut self, id: u64, request: Request) -> Result<(), End> {
        let (bookie, mut bytes) = (&self.shared.bookie, REQUEST_BYTES);
        let answer = match request {
            Request::WriteLac { to, ledger, lac } => {
                // WRITE_LAC has no answer. It only has to take effect before the requests behind it.
                let _ = bookie.write_lac(to, ledger, lac).now_or_never();
                return Ok(());
            }
            Request::Read(read) => {
                let place = match read.fence {
                    true => self.reads_waiting.partition_point(|(_, earlier)| earlier.fence),
                    false => self.reads_waiting.len(),
                };
                self.reads_waiting.insert(place, (id, read));
                return self.begin_reads();
            }
            // It is damaged. The bookie refuses it, and counts that.
            Request::Add(add) => bookie.add(add).map(Reply::Add).boxed(),
            Request::Fence(fence) => {
                bytes += fence.list.map_or(0, |_| LIST_BYTES);
                bookie.fence(fence).map(Reply::Fence).boxed()
            }
            Request::ReadLac { to, ledger, deadline } => {
                bookie.read_lac(to, ledger, deadline).map(Reply::ReadLac).boxed()
            }
            Request::List { to, ledger, range, deadline } => {
                bytes += LIST_BYTES;
                bookie.list(to, ledger, range, deadline).map(Reply::List).boxed()
            }
            Request::Ledgers { to, generation, range, deadline } => {
                bytes += LIST_BYTES;
                bookie.ledgers(to, generation, range, deadline).map(Reply::Ledgers).boxed()
            }
        };
        self.await_answer(id, answer, bytes, false)
    }

    /// Begins the waiting reads that have memory. One that has none waits only for the reads and writes of its own connection.
    fn begin_reads(&mut self) -> Result<(), End> {
        loop {
            let own = self.reads_held + self.outbox.remaining();
            let entry_bytes = self.shared.entry_bytes.load(Ordering::Relaxed);
            self.of_answers.resize(own + self.reads_running * entry_bytes);
            let Some((_, next)) = self.reads_waiting.front() else { return Ok(()) };
            let capacity = self.shared.config.connection_bytes_max / 2;
            let fits = next.fence || own + read_charge(next) <= capacity;
            let least = if next.fence { FENCING_READS_MIN } else { READS_MIN };
            let is_granted = self.reads_running < least
                && !self.outbox.has_remaining()
                && (next.fence || self.shared.answers.excess() < EXCESS_BYTES_MAX);
            if own > 0 && !(fits && (is_granted || self.shared.answers.has_capacity())) {
                return Ok(());
            }
            let (id, read) = self.reads_waiting.pop_front().expect("it is the first");
            self.read(id, read)?;
        }
    }

    fn read(&mut self, id: u64, mut read: ReadRequest) -> Result<(), End> {
        let charge = read_charge(&read);
        read.bytes_max = read.bytes_max.min(READ_BYTES_MAX);
        self.reads_held += charge;
        self.reads_running += 1;
        let answer = self.shared.bookie.read_run(read).map(|answer| match answer {
            RunAnswer::Run(run) => Reply::Run(run),
            RunAnswer::Entries(answer) => Reply::Read(answer),
        });
        self.await_answer(id, answer.boxed(), charge, true)
    }

    fn await_answer(
        &mut self,
        id: u64,
        mut answer: BoxFuture<'static, Reply>,
        charge: usize,
        read: bool,
    ) -> Result<(), End> {
        self.held.take(charge);
        if let Some(reply) = (&mut answer).now_or_never() {
            return self.answer(Answered { id, reply, charge, read });
        }
        self.answers.push(answer.map(move |reply| Answered { id, reply, charge, read }).boxed());
        Ok(())
    }

    /// Takes every answer that is there, so that they leave in one flush.
    fn take_answers(&mut self, first: Answered) -> Result<(), End> {
        self.answer(first)?;
        for _ in 1..ANSWERS_PER_TURN {
            let Some(Some(answered)) = self.answers.next().now_or_never() else { break };
            self.answer(answered)?;
        }
        Ok(())
    }

    fn answer(&mut self, answered: Answered) -> Result<(), End> {
        let Answered { id, reply, charge, read } = answered;
        self.held.give_back(charge);
        if read {
            self.reads_held -= charge;
            self.reads_running -= 1;
        }
        // An entry that exceeds a read's size ends its answer.
        if let Reply::Read(answer) = &reply
            && let Some(EntryAnswer::Held(last)) = answer.entries.last()
        {
            self.shared.entry_bytes.fetch_max(last.payload.len(), Ordering::Relaxed);
        } else if let Reply::Run(run) = &reply {
            let last = run.payload_lengths().next_back().unwrap_or(0);
            self.shared.entry_bytes.fetch_max(last, Ordering::Relaxed);
        }
        self.shared.metrics.frames_out.inc();
        Ok(reply.encode(id, &mut self.outbox)?)
    }
}

/// The maximum size of the read's answer without its last entry, in bytes.
fn read_charge(read: &ReadRequest) -> usize {
    read.bytes_max.min(READ_BYTES_MAX) + REQUEST_BYTES
}

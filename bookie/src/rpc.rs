//! Handles requests. Each must be addressed to this incarnation, waits in bounded queues, and ends by its deadline (D12).

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::FutureExt;
use geminga_ledger::{
    bookie_rpc::{
        AddAnswer, AddReply, AddRequest, Answer, BookieRpc, EntryAnswer, EntryRange, EntryRun,
        EntrySet, FenceAnswer, FenceRequest, LacAnswer, LedgersAnswer, ListAnswer, ReadAnswer,
        ReadRequest, RunAnswer, Unknown, of_generation,
    },
    entry::Entry,
};
use geminga_proto::ids::{EntryId, Incarnation, LedgerId};
use geminga_runtime::telemetry::{MessageSpan, SpanKind};
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::{Instant, timeout_at},
};

use crate::{
    bookie::Bookie,
    fencing::{AbsentVerdict, AddFacts, AddVerdict, FenceVerdict, Known, Row},
    journal::queue::Item,
    ledger_set::LedgerSet,
    ledger_storage::{
        look_up::{Hidden, View, look_up},
        read::{self, Fetched, Got, Wanted},
    },
    limbo::{Judged, judge},
    state::{BookieState, Core, answer_add, until},
    unconfirmed,
};

/// Payload bytes after which any READ answer ends, whatever was asked for: with one more entry it still fits a frame.
const READ_BYTES_MAX: usize = 4 << 20;

/// The look-up that an add needs before it can be decided.
enum Step {
    LookUp { version: u64 },
    Inspect { version: u64, row: Row },
    Judge,
}

/// An add that is neither answered nor queued.
struct Undecided {
    request: AddRequest,
    reply: AddReply,
    step: Step,
}

impl Bookie {
    /// Takes verified adds for one disk under one lock, so that the journal finds them all together.
    fn submit_entries(
        shared: &Arc<BookieState>,
        adds: impl IntoIterator<Item = (AddRequest, AddReply)>,
    ) {
        let now = Instant::now();
        let mut undecided: Vec<Undecided> = Vec::new();
        let mut core = shared.core();
        for (request, reply) in adds {
            if let Err(why) = meant_for(shared, request.to, request.deadline, now) {
                answer_add(shared, reply, AddAnswer::Unknown(why));
                continue;
            }
            if request.entry.id == EntryId(0) {
                shared.store_wake.notify_one();
            }
            if let Some(add) = try_add(shared, &mut core, request, reply, None) {
                undecided.push(add);
            }
        }
        drop(core);
        for add in undecided {
            let Ok(permit) = Arc::clone(&shared.lookups).try_acquire_owned() else {
                answer_add(shared, add.reply, AddAnswer::Unknown(Unknown::Busy));
                continue;
            };
            let resolving = Arc::clone(shared);
            shared.tasks.spawn("add look-up", async move {
                let _permit = permit;
                resolve_add(&resolving, add).await;
            });
        }
    }

    /// ADD, see [`BookieRpc::add`].
    fn add_entry(&self, request: AddRequest) -> Answer<AddAnswer> {
        let (deadline, (reply, answer)) = (request.deadline, oneshot::channel());
        let shared = self.disk_of(request.entry.ledger);
        match request.entry.verify() {
            Ok(()) => Self::submit_entries(shared, [(request, AddReply::from(reply))]),
            Err(damage) => {
                let refused = AddAnswer::Unknown(Unknown::Refused(damage.to_string()));
                answer_add(shared, reply.into(), refused);
            }
        }
        let answer = timeout_at(deadline, answer).map(|answer| match answer {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => AddAnswer::Unknown(Unknown::Disconnected),
            Err(_) => AddAnswer::Unknown(Unknown::Timeout),
        });
        answer.boxed()
    }
}

impl BookieRpc for Bookie {
    fn add(&self, request: AddRequest) -> Answer<AddAnswer> {
        let span = request.entry.payload.trace.as_ref().and_then(|trace| {
            let mut span = MessageSpan::below(trace, "add", SpanKind::Server, "receive")?;
            span.set("messaging.geminga.ledger_id", format!("{}", request.entry.ledger.0));
            span.set("messaging.geminga.entry_id", format!("{}", request.entry.id.0));
            Some(span)
        });
        let answer = self.add_entry(request);
        let Some(mut span) = span else { return answer };
        async move {
            let answer = answer.await;
            if answer != AddAnswer::Ok {
                span.failed(format!("{answer:?}"));
            }
            answer
        }
        .boxed()
    }

    fn submit(&self, request: AddRequest, reply: AddReply) -> Option<Answer<()>> {
        if request.entry.payload.trace.is_some() {
            return Some(self.add(request).map(|answer| reply.send(answer)).boxed()); // its span ends with the answer
        }
        Self::submit_entries(self.disk_of(request.entry.ledger), [(request, reply)]);
        None
    }

    fn submit_all(&self, adds: &mut Vec<(AddRequest, AddReply)>) -> Vec<Answer<()>> {
        if self.disks().len() > 1 {
            adds.sort_by_key(|(request, _)| self.disk_number(request.entry.ledger)); // each ledger keeps its order
        }
        let (mut adds, mut driven) = (adds.drain(..), Vec::new());
        while let Some((first, _)) = adds.as_slice().first() {
            let disk = self.disk_number(first.entry.ledger);
            let together = adds
                .as_slice()
                .iter()
                .take_while(|(request, _)| {
                    request.entry.payload.trace.is_none()
                        && self.disk_number(request.entry.ledger) == disk
                })
                .count();
            if together > 0 {
                Self::submit_entries(&self.disks()[disk], adds.by_ref().take(together));
            } else {
                driven.extend(adds.next().and_then(|(request, reply)| self.submit(request, reply)));
            }
        }
        driven
    }

    fn write_lac(&self, to: Incarnation, ledger: LedgerId, lac: EntryId) -> Answer<()> {
        let shared = self.disk_of(ledger);
        if to == shared.identity.incarnation {
            let mut core = shared.core();
            if !core.closed {
                core.ledgers.write_lac(ledger, lac);
            }
        }
        std::future::poll_fn(|_| std::task::Poll::Ready(())).boxed() // it has no size, so nothing is allocated
    }

    fn fence(&self, request: FenceRequest) -> Answer<FenceAnswer> {
        let shared = Arc::clone(self.disk_of(request.ledger));
        let fenced = start_fence(&shared, request.to, request.ledger, request.deadline);
        async move {
            let synced = match fenced {
                Ok(Some(synced)) => until(request.deadline, synced).await,
                Ok(None) => Ok(()),
                Err(why) => Err(why),
            };
            if let Err(why) = synced {
                return FenceAnswer::Unknown(why);
            }
            let held = match request.list {
                None => None,
                Some(range) => {
                    match timeout_at(
                        request.deadline,
                        list(&shared, request.ledger, range, ListFor::Recovery),
                    )
                    .await
                    {
                        Ok(Ok(held)) => Some(held),
                        Ok(Err(why)) => return FenceAnswer::Unknown(why),
                        Err(_) => return FenceAnswer::Unknown(Unknown::Timeout),
                    }
                }
            };
            let core = shared.core();
            if core.ended {
                return FenceAnswer::Unknown(Unknown::Disconnected);
            }
            if core.ledgers.is_dropped(request.ledger) {
                return FenceAnswer::Unknown(Unknown::Dropped);
            }
            FenceAnswer::Fenced { lac: core.ledgers.lac(request.ledger), held }
        }
        .boxed()
    }

    fn read(&self, request: ReadRequest) -> Answer<ReadAnswer> {
        self.read_run(request).map(RunAnswer::into_answer).boxed()
    }

    fn read_run(&self, mut request: ReadRequest) -> Answer<RunAnswer> {
        request.bytes_max = request.bytes_max.min(READ_BYTES_MAX);
        let shared = Arc::clone(self.disk_of(request.ledger));
        let fenced = if request.fence {
            start_fence(&shared, request.to, request.ledger, request.deadline)
        } else {
            admit(&shared, request.to, request.deadline).map(|()| None)
        };
        if request.range.first > request.range.last {
            return futures::future::ready(RunAnswer::unknown(Unknown::Refused(
                "empty range".to_owned(),
            )))
            .boxed();
        }
        let deadline = request.deadline;
        let answer = async move {
            match fenced {
                Ok(Some(synced)) => until(request.deadline, synced).await,
                Ok(None) => Ok(()),
                Err(why) => Err(why),
            }?;
            read_range(&shared, &request).await
        };
        async move {
            match timeout_at(deadline, answer).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(why)) => RunAnswer::unknown(why),
                Err(_) => RunAnswer::unknown(Unknown::Timeout),
            }
        }
        .boxed()
    }

    fn read_lac(&self, to: Incarnation, ledger: LedgerId, deadline: Instant) -> Answer<LacAnswer> {
        let shared = self.disk_of(ledger);
        let answer = match admit(shared, to, deadline) {
            Err(why) => LacAnswer::Unknown(why),
            Ok(()) => {
                let core = shared.core();
                if core.ledgers.is_dropped(ledger) {
                    LacAnswer::Unknown(Unknown::Dropped)
                } else {
                    LacAnswer::Known(core.ledgers.lac(ledger))
                }
            }
        };
        futures::future::ready(answer).boxed()
    }

    fn list(
        &self,
        to: Incarnation,
        ledger: LedgerId,
        range: EntryRange,
        deadline: Instant,
    ) -> Answer<ListAnswer> {
        let shared = Arc::clone(self.disk_of(ledger));
        let admitted = admit(&shared, to, deadline);
        async move {
            if let Err(why) = admitted {
                return ListAnswer::Unknown(why);
            }
            let deadline = shared.list_deadline(deadline);
            match timeout_at(deadline, list(&shared, ledger, range, ListFor::Repair)).await {
                Ok(Ok(held)) => ListAnswer::Held(held),
                Ok(Err(why)) => ListAnswer::Unknown(why),
                Err(_) => ListAnswer::Unknown(Unknown::Timeout),
            }
        }
        .boxed()
    }

    fn ledgers(
        &self,
        to: Incarnation,
        generation: u8,
        range: EntryRange,
        deadline: Instant,
    ) -> Answer<LedgersAnswer> {
        let disks = self.disks().to_vec();
        let answer = match admit(&disks[0], to, deadline) {
            Err(why) => LedgersAnswer::Unknown(why),
            Ok(()) => known_ledgers(&disks, generation, range),
        };
        async move {
            // A starting broker sends this request, and then reads whether the store is marked as rolled back (G6).
            if generation == disks[0].identity.generation {
                for disk in &disks {
                    let _or_at_the_next_look =
                        timeout_at(deadline, unconfirmed::is_rolled_back(disk)).await;
                }
            }
            answer
        }
        .boxed()
    }
}

/// The ledgers that any disk holds or knows as deleted.
fn known_ledgers(disks: &[Arc<BookieState>], generation: u8, range: EntryRange) -> LedgersAnswer {
    let (mut held, mut deleted) = (Vec::<LedgerId>::new(), LedgerSet::default());
    let (mut revision, mut changes) = (0_i64, 0_u64);
    for disk in disks {
        let core = disk.core();
        held.extend(core.ledgers.ids());
        deleted.merge(core.ledgers.dropped().0);
        revision = revision.max(disk.store_seen.load(Ordering::Relaxed));
        if generation == disk.identity.generation {
            changes = changes.max(disk.changes_seen.load(Ordering::Relaxed));
        }
    }
    held.sort();
    let held = of_generation(held.into_iter(), generation, range);
    LedgersAnswer::Known {
        held,
        deleted: deleted.of_generation(generation, range),
        revision,
        changes,
    }
}

/// Refuses a request to a stopped bookie or another incarnation, or one whose deadline has passed.
fn admit(shared: &BookieState, to: Incarnation, deadline: Instant) -> Result<(), Unknown> {
    if shared.core().closed {
        return Err(Unknown::Disconnected);
    }
    meant_for(shared, to, deadline, Instant::now())
}

/// The part of [`admit`] that needs no lock. For an add, [`try_add`] checks whether the bookie has stopped.
fn meant_for(
    shared: &BookieState,
    to: Incarnation,
    deadline: Instant,
    now: Instant,
) -> Result<(), Unknown> {
    if to != shared.identity.incarnation {
        return Err(Unknown::WrongIncarnation);
    }
    if deadline <= now {
        return Err(Unknown::Timeout);
    }
    Ok(())
}

/// A permit for a request that waits for a lookup (D12).
fn lookup(shared: &BookieState) -> Option<OwnedSemaphorePermit> {
    let permit = Arc::clone(&shared.lookups).try_acquire_owned().ok();
    if permit.is_none() {
        shared.metrics.busy.inc();
    }
    permit
}

/// Decides an add, makes it visible and assigns its position in the journal's order, in one step under one lock (D2). Returns the
/// add if it needs a look-up first.
fn try_add(
    shared: &BookieState,
    core: &mut Core,
    request: AddRequest,
    reply: AddReply,
    known: Option<Known>,
) -> Option<Undecided> {
    let entry = &request.entry;
    if core.closed || !core.queue.has_capacity(entry.encoded_len()) {
        let why = if core.closed { Unknown::Disconnected } else { Unknown::Busy };
        answer_add(shared, reply, AddAnswer::Unknown(why));
        return None;
    }
    let facts = AddFacts {
        ledger: entry.ledger,
        entry: entry.id,
        lac: entry.lac,
        digest: entry.digest,
        recovery: request.recovery,
        urgent: request.urgent,
    };
    let ticket = core.next_ticket;
    let version = core.ledgers.version();
    let answer = match core.ledgers.accept_add(facts, ticket, core.disk_level, known) {
        AddVerdict::Accept => {
            core.next_ticket += 1;
            let AddRequest { entry, recovery, urgent, deadline, .. } = request;
            let (urgent, answer) = (recovery || urgent, reply);
            shared.push(core, Item::Add { entry, recovery, urgent, deadline, ticket, answer });
            return None;
        }
        AddVerdict::Wait => {
            let (ledger, id, digest) = (entry.ledger, entry.id, entry.digest);
            shared.push(core, Item::Repeat { ledger, entry: id, digest, answer: reply });
            return None;
        }
        AddVerdict::Held => AddAnswer::Ok,
        AddVerdict::Fenced => AddAnswer::Fenced,
        AddVerdict::ReadOnly => AddAnswer::ReadOnly,
        AddVerdict::NoSpace => AddAnswer::NoSpace,
        AddVerdict::Dropped => AddAnswer::Unknown(Unknown::Dropped),
        AddVerdict::Refused => refused(shared, &request),
        AddVerdict::LookUp => {
            return Some(Undecided { request, reply, step: Step::LookUp { version } });
        }
        AddVerdict::Inspect(row) => {
            return Some(Undecided { request, reply, step: Step::Inspect { version, row } });
        }
        AddVerdict::Judge => return Some(Undecided { request, reply, step: Step::Judge }),
    };
    answer_add(shared, reply, answer);
    None
}

/// An alarm: two writers use one entry id, or a writer changed an entry's bytes ("Frozen bytes").
fn refused(shared: &BookieState, request: &AddRequest) -> AddAnswer {
    shared.metrics.digest_conflicts.inc();
    tracing::error!(
        bookie_id = shared.config.id,
        ledger_id = request.entry.ledger.0,
        entry_id = request.entry.id.0,
        "add refused: the entry is already stored with different bytes"
    );
    AddAnswer::Unknown(Unknown::Refused("the entry is held with other bytes".to_owned()))
}

/// Does the look-ups that an add needs, and tries again, until it is answered or queued.
async fn resolve_add(shared: &Arc<BookieState>, add: Undecided) {
    let mut next = Some(add);
    while let Some(Undecided { request, reply, step }) = next {
        next = match look_up_for(shared, &request, step).await {
            Ok(known) => try_add(shared, &mut shared.core(), request, reply, known),
            Err(answer) => return answer_add(shared, reply, answer),
        };
    }
}

/// Does one look-up. An error is the answer to the add.
async fn look_up_for(
    shared: &Arc<BookieState>,
    request: &AddRequest,
    step: Step,
) -> Result<Option<Known>, AddAnswer> {
    let (ledger, id) = (request.entry.ledger, request.entry.id);
    if request.deadline <= Instant::now() {
        return Err(AddAnswer::Unknown(Unknown::Timeout));
    }
    let (version, row, damaged) = match step {
        Step::Judge => {
            return match judge(shared, ledger, request.deadline).await {
                Judged::Known => Ok(None),
                Judged::Absent => Err(AddAnswer::ReadOnly),
                Judged::Unreadable => Err(AddAnswer::Unknown(Unknown::Busy)),
            };
        }
        Step::LookUp { version } => {
            let view = View::of(&shared.core());
            let hidden = if request.recovery { Hidden::Omit } else { Hidden::Fail };
            let look = move |s: &BookieState| {
                let row = look_up(s, view, ledger, id, id, hidden)?.get(&id).copied();
                Ok((version, row, row.is_some_and(|row| !s.files.has(row.file))))
            };
            let found = shared.run(&shared.read_io, look).await;
            found
                .map_err(|error| AddAnswer::Unknown(read::look_up_error(shared, ledger, &error)))?
        }
        Step::Inspect { version, row } => {
            let read = move |s: &BookieState| Ok(read::read_entry(s, ledger, id, row));
            match shared.run(&shared.read_io, read).await {
                Ok(Got::Unknown(Unknown::Damaged)) => (version, Some(row), true),
                Ok(Got::Held(_)) => (version, Some(row), false),
                Ok(Got::Unknown(why)) => return Err(AddAnswer::Unknown(why)),
                Ok(Got::Missing) | Err(_) => {
                    return Err(AddAnswer::Unknown(Unknown::Io("held copy unreadable".to_owned())));
                }
            }
        }
    };
    Ok(Some(Known { version, row, damaged }))
}

/// Accepts a fence now; the receiver tells when its group, and so every add accepted before, is synced (D2).
fn start_fence(
    shared: &BookieState,
    to: Incarnation,
    ledger: LedgerId,
    deadline: Instant,
) -> Result<Option<oneshot::Receiver<Result<(), Unknown>>>, Unknown> {
    admit(shared, to, deadline)?;
    let mut core = shared.core();
    let core = &mut *core;
    if core.closed {
        return Err(Unknown::Disconnected);
    }
    if !core.queue.has_capacity(0) {
        shared.metrics.busy.inc();
        return Err(Unknown::Busy);
    }
    let (answer, synced) = oneshot::channel();
    match core.ledgers.accept_fence(ledger) {
        FenceVerdict::Dropped => return Err(Unknown::Dropped),
        FenceVerdict::Done => return Ok(None),
        FenceVerdict::Wait => shared.push(core, Item::Barrier { answer }),
        FenceVerdict::Journal => shared.push(core, Item::Fence { ledger, answer }),
    }
    Ok(Some(synced))
}

async fn read_range(
    shared: &Arc<BookieState>,
    request: &ReadRequest,
) -> Result<RunAnswer, Unknown> {
    let (ledger, range) = (request.ledger, request.range);
    let entries_max = shared.config.read_entries_max;
    let mut waited = false;
    let (wanted, view) = loop {
        {
            let core = shared.core();
            if core.ended {
                return Err(Unknown::Disconnected);
            }
            if core.ledgers.is_dropped(ledger) {
                return Err(Unknown::Dropped);
            }
            let last = EntryId(range.last.0.min(range.first.0.saturating_add(entries_max)));
            if waited || !core.ledgers.has_pending(ledger, range.first, last) {
                break (collect_synced(&core, request, entries_max), View::of(&core));
            }
        }
        shared.barrier(request.deadline).await?; // a pending entry is neither held nor absent
        waited = true;
    };
    let (wanted, pending_at) = wanted;
    if let Some(run) = from_write_cache(shared, request, &wanted) {
        shared.metrics.reads_cached.inc_by(run.count() as u64);
        shared.metrics.reads.inc_by(run.count() as u64);
        return Ok(RunAnswer::Run(run));
    }
    let got = if read::needs_disk(&wanted) {
        let _permit = lookup(shared).ok_or(Unknown::Busy)?;
        let request = request.clone();
        let work =
            shared.run(&shared.read_io, move |s| Ok(read::fetch(s, view, &request, &wanted)));
        match work.await.map_err(|error| Unknown::Io(error.to_string()))? {
            Fetched::Run(run) => {
                shared.metrics.reads.inc_by(run.count() as u64);
                return Ok(RunAnswer::Run(run));
            }
            Fetched::Entries(got) => got,
        }
    } else {
        wanted.iter().map(|_| Got::Missing).collect()
    };
    let missing = if got.iter().any(|got| matches!(got, Got::Missing)) {
        missing(shared, ledger, request.deadline).await
    } else {
        EntryAnswer::Absent
    };
    let mut entries = read::answers(got, &missing);
    if entries.is_empty() && pending_at {
        entries.push(EntryAnswer::Unknown(Unknown::Busy));
    }
    let held = entries.iter().filter(|entry| matches!(entry, EntryAnswer::Held(_))).count() as u64;
    shared.metrics.reads.inc_by(held);
    Ok(RunAnswer::Entries(ReadAnswer { entries }))
}

/// The entries up to the ledger's end, if there are any and none needs the disk. A request to verify them always does, since it asks
/// about the stored bytes.
fn from_write_cache(
    shared: &BookieState,
    request: &ReadRequest,
    wanted: &[Wanted],
) -> Option<EntryRun> {
    if request.verify || wanted.iter().any(|wanted| matches!(wanted, Wanted::Unknown(_))) {
        return None;
    }
    let rows = wanted.iter().map_while(|wanted| match wanted {
        Wanted::At(id, row) => Some((*id, *row)),
        Wanted::Unknown(_) | Wanted::Missing => None,
    });
    // The oldest groups are the first to leave.
    let (_, first) = rows.clone().next()?;
    shared.recent.lock().get((first.file, first.position), first.length as usize)?;
    // Copied, since a slice would keep its whole group in memory.
    let mut buffer = shared.buffers.take(rows.clone().map(|(_, row)| row.length as usize).sum());
    let (mut places, mut end) = (Vec::with_capacity(wanted.len()), 0_usize);
    for (id, row) in rows {
        let (start, length) = (end, row.length as usize);
        end += length;
        let copy = &mut buffer[start..end];
        copy.copy_from_slice(shared.recent.lock().get((row.file, row.position), length)?);
        if Entry::identify(copy) != Some((request.ledger, id, row.digest)) {
            return None;
        }
        places.push(start..end);
    }
    Some(EntryRun::new(buffer, places, &shared.buffers))
}

/// Collects the in-memory state of the range, up to the first entry that is accepted but not synced.
fn collect_synced(core: &Core, request: &ReadRequest, entries_max: u64) -> (Vec<Wanted>, bool) {
    let (ledger, range) = (request.ledger, request.range);
    let mut wanted = read::collect(core, ledger, range, request.bytes_max, entries_max);
    let last = EntryId(range.first.0 + (wanted.len() as u64).saturating_sub(1));
    if !core.ledgers.has_pending(ledger, range.first, last) {
        return (wanted, false);
    }
    let pending = (0..wanted.len()).find(|at| {
        let id = EntryId(range.first.0 + *at as u64);
        !matches!(wanted[*at], Wanted::At(..)) && core.ledgers.has_pending(ledger, id, id)
    });
    wanted.truncate(pending.unwrap_or(usize::MAX));
    (wanted, pending.is_some())
}

/// The answer for entries of this ledger that were not found (D9).
async fn missing(shared: &Arc<BookieState>, ledger: LedgerId, deadline: Instant) -> EntryAnswer {
    const JUDGE_TIMEOUT: Duration = Duration::from_millis(500);
    for _ in 0..2 {
        let verdict = {
            let core = shared.core();
            if core.ended {
                return EntryAnswer::Unknown(Unknown::Disconnected);
            }
            core.ledgers.absent(ledger)
        };
        match verdict {
            AbsentVerdict::Absent => return EntryAnswer::Absent,
            AbsentVerdict::Limbo => return EntryAnswer::Unknown(Unknown::Limbo),
            AbsentVerdict::Dropped => return EntryAnswer::Unknown(Unknown::Dropped),
            AbsentVerdict::Judge => {
                let Some(_permit) = lookup(shared) else {
                    return EntryAnswer::Unknown(Unknown::Busy);
                };
                // Half of the time left, so that the entries that are held are still answered by the deadline.
                let left = deadline.saturating_duration_since(Instant::now()) / 2;
                if judge(shared, ledger, Instant::now() + left.min(JUDGE_TIMEOUT)).await
                    != Judged::Known
                {
                    return EntryAnswer::Unknown(Unknown::Limbo);
                }
            }
        }
    }
    EntryAnswer::Unknown(Unknown::Limbo)
}

/// The use of a list of held entries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ListFor {
    /// A replicator copies what the list omits (A2).
    Repair,
    /// A recovery may end the ledger before what the list omits (R3), so entries stay in it whose read error may pass.
    Recovery,
}

async fn list(
    shared: &Arc<BookieState>,
    ledger: LedgerId,
    range: EntryRange,
    purpose: ListFor,
) -> Result<EntrySet, Unknown> {
    if range.first > range.last {
        return Ok(EntrySet::default());
    }
    let (view, has_entries) = {
        let core = shared.core();
        if core.ended {
            return Err(Unknown::Disconnected);
        }
        if core.ledgers.is_dropped(ledger) {
            return Err(Unknown::Dropped);
        }
        if core.ledgers.is_leaving(ledger) {
            return Err(Unknown::Dropped); // a leaving ledger must not count as a copy (G1)
        }
        (View::of(&core), core.ledgers.highest(ledger) >= Some(range.first))
    };
    if !has_entries {
        return Ok(EntrySet::default());
    }
    let rows = {
        let _permit = lookup(shared).ok_or(Unknown::Busy)?;
        let hidden = if purpose == ListFor::Repair { Hidden::Omit } else { Hidden::Fail };
        let work = move |s: &BookieState| Ok(read::list(s, view, ledger, range, hidden));
        let listed = shared.run(&shared.read_io, work).await;
        listed.map_err(|error| Unknown::Io(error.to_string()))??
    };
    // An entry found damaged is not listed, so a replicator copies it (A2), and that add replaces it ("Repeated adds").
    let core = shared.core();
    let good = rows.iter().filter(|(entry, row)| {
        !core.ledgers.is_damaged(ledger, **entry, row)
            || (purpose == ListFor::Recovery && core.findings.is_unreadable(row.file))
    });
    Ok(good.map(|(entry, _)| *entry).collect())
}

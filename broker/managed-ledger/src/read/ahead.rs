//! Fills a reader's window. Requests name adjacent ranges of entries, so they run in parallel and never overlap, even where the
//! offsets of those entries are unknown. Their answers go into the cache in order.
//!
//! A failure only ends the read ahead: the reader meets it when it gets there.

use std::{collections::VecDeque, sync::Arc};

use futures::{FutureExt, future::BoxFuture};
use geminga_ledger::{Entries, bookie_rpc::EntryRange};
use geminga_proto::ids::{EntryId, Offset};
use tokio::task::{JoinHandle, coop::consume_budget};

use super::{Place, View, fetch::Fetched, index::Around};
use crate::{
    cache::{DECODED_BYTES, ReadAhead, Reservation, RunSlice},
    cold::format::Row,
    list::Listed,
    staging::Purpose,
};

/// The entries that are decoded for one unit of the task's budget in the scheduler.
const ENTRIES_PER_STEP: usize = 16;

/// The entries that are not yet requested, of a ledger on bookies or of one object.
struct Extent {
    place: Arc<Place>,
    whole: Around,
    next: EntryId,
    /// The object's index.
    blocks: Option<Arc<Vec<Row>>>,
}

/// The state of the search for the next entries.
enum Frontier {
    Opening(BoxFuture<'static, Option<Extent>>),
    At(Extent),
    End,
}

struct Request {
    place: Arc<Place>,
    range: EntryRange,
    bytes: u64,
    answer: JoinHandle<Option<(Vec<Entries>, Reservation)>>,
}

impl Drop for Request {
    fn drop(&mut self) {
        self.answer.abort();
    }
}

struct Pipeline {
    view: Arc<View>,
    is_compacted: bool,
    /// The end of the log when the read ahead began, or of the compacted view's ledger.
    end: Offset,
    frontier: Frontier,
    requests: VecDeque<Request>,
}

impl View {
    /// Runs a read ahead in the background, until the window is full.
    pub(super) fn read_ahead(
        self: &Arc<Self>,
        compacted: Option<Listed>,
        ahead: ReadAhead,
        end: Offset,
    ) {
        let (view, is_compacted) = (Arc::clone(self), compacted.is_some());
        let first = Arc::clone(self).extent_at(compacted, ahead.position(), end);
        let (frontier, requests) = (Frontier::Opening(first.boxed()), VecDeque::new());
        let pipeline = Pipeline { view, is_compacted, end, frontier, requests };
        let (view, stopping) = (Arc::clone(self), self.resources.tasks.token());
        self.resources.tasks.spawn("read-ahead", async move {
            stopping.run_until_cancelled(pipeline.run(ahead)).await;
            view.report_catch_up();
        });
    }

    async fn extent_at(
        self: Arc<Self>,
        compacted: Option<Listed>,
        from: Offset,
        end: Offset,
    ) -> Option<Extent> {
        let (listed, end) = match compacted {
            Some(listed) => (listed, end),
            None => {
                let listed = self.holding(&self.list(), from).await.ok()??;
                let end = if listed.is_open() { end } else { listed.end() };
                (listed, end)
            }
        };
        if listed.is_lost() || from >= end {
            return None;
        }
        let place = Arc::new(self.place_of(&listed).await.ok()?);
        let whole = Around::ledger(listed.base_offset..end, place.last()?);
        let (next, _) = self.locate(&place, whole, from).await.ok()?;
        self.extent(place, whole, next).await
    }

    async fn extent(
        self: Arc<Self>,
        place: Arc<Place>,
        whole: Around,
        next: EntryId,
    ) -> Option<Extent> {
        let blocks = self.blocks_around(&place, next).await.ok()?;
        let extent = Extent { place, whole, next, blocks };
        (next < extent.end()).then_some(extent)
    }

    /// The first entries of the range that fit into so much memory, and at least one, by the answers that brought them.
    async fn entries_within(
        &self,
        place: &Place,
        mut range: EntryRange,
        bytes: u64,
    ) -> Option<Vec<Entries>> {
        let (mut entries, mut left) = (Vec::<Entries>::new(), bytes);
        while range.first <= range.last {
            let decoded = (range.last.0 - range.first.0 + 1) * DECODED_BYTES;
            let stored = left.saturating_sub(decoded);
            if stored == 0 && !entries.is_empty() {
                break;
            }
            let read = self.payload_run(place, range, stored.max(1) as usize, Purpose::Consumer);
            let Ok(more) = read.await else { break };
            range.first = more.last_id()?.next();
            let used = more.payload_bytes() as u64 + more.len() as u64 * DECODED_BYTES;
            left = left.saturating_sub(used);
            entries.push(more);
        }
        (!entries.is_empty()).then_some(entries)
    }
}

impl Pipeline {
    async fn run(mut self, mut ahead: ReadAhead) -> Option<()> {
        let mut fetched = Fetched::new(ahead.position(), self.is_compacted);
        let raised = Arc::clone(&ahead.raised);
        loop {
            while self.request_next(&ahead).is_some() {}
            self.view.report_catch_up();
            if self.requests.is_empty() && !matches!(self.frontier, Frontier::Opening(_)) {
                return Some(());
            }
            let (entries, reservation) = tokio::select! {
                biased;
                () = self.frontier.opened() => continue,
                answer = first_answer(&mut self.requests) => answer?,
                () = raised.notified() => continue,
            };
            let request = self.requests.pop_front()?;
            let rest =
                EntryRange { first: entries.last()?.last_id()?.next(), last: request.range.last };
            let goes_on = decode(&self.view, &mut fetched, entries).await;
            let batches = RunSlice::from(fetched.take());
            self.view.note_fetched(&batches);
            ahead = ahead.deliver(&batches, reservation)?;
            if !goes_on {
                return None;
            }
            if rest.first <= rest.last {
                let rest = send(&self.view, &request.place, rest, ahead.reserve_rest()?);
                self.requests.push_front(rest);
            }
        }
    }

    /// Sends one more request, if the window and the cache have space for it.
    fn request_next(&mut self, ahead: &ReadAhead) -> Option<()> {
        let Frontier::At(extent) = &mut self.frontier else { return None };
        let requested = self.requests.iter().map(|request| request.bytes).sum();
        let (bytes, limit) = ahead.next_request(requested)?;
        let view = Arc::clone(&self.view);
        if !self.is_compacted && view.tail.get(ahead.position()).is_some() {
            return None;
        }
        let until = limit.min(view.uncached_until(self.is_compacted, ahead.position(), self.end));
        let (end, bytes) = match &extent.blocks {
            Some(blocks) => whole_blocks(blocks, extent.next, until, bytes)?,
            None => {
                // The entries may be a little larger than the latest ones.
                let count = (bytes / 8 * 7 / ahead.batch_bytes).max(1);
                let end = EntryId(extent.next.0 + count).min(extent.end_before(&view, until));
                (end > extent.next).then_some((end, bytes.max(ahead.batch_bytes)))?
            }
        };
        let reservation =
            ahead.reserve(bytes, extent.blocks.is_none(), self.requests.is_empty())?;
        let range = EntryRange { first: extent.next, last: EntryId(end.0 - 1) };
        self.requests.push_back(send(&view, &extent.place, range, reservation));
        extent.next = end;
        if end >= extent.end() {
            let (place, whole) = (Arc::clone(&extent.place), extent.whole);
            self.frontier = if end < whole.high.entry {
                Frontier::Opening(view.extent(place, whole, end).boxed())
            } else if whole.high.offset < until {
                Frontier::Opening(view.extent_at(None, whole.high.offset, self.end).boxed())
            } else {
                Frontier::End
            };
        }
        Some(())
    }
}

impl Frontier {
    /// Resolves when the extent that is being opened is known. Cancel-safe.
    async fn opened(&mut self) {
        let Self::Opening(opening) = self else { return std::future::pending().await };
        *self = opening.await.map_or(Self::End, Self::At);
    }
}

impl Extent {
    fn end(&self) -> EntryId {
        let last = self.blocks.as_ref().and_then(|blocks| blocks.last());
        last.map_or(self.whole.high.entry, end_of)
    }

    /// The end of the entries below the offset: exact if the index knows it.
    fn end_before(&self, view: &View, until: Offset) -> EntryId {
        if until >= self.whole.high.offset {
            return self.end();
        }
        let last = Offset(until.0.saturating_sub(1));
        view.around(self.place.id, self.whole, last).interpolate(last).next().min(self.end())
    }
}

fn end_of(block: &Row) -> EntryId {
    EntryId(block.first_entry.0 + u64::from(block.entries))
}

/// The end and the memory of the blocks from `first` on that begin below `until`: one, and as many more as fit.
fn whole_blocks(
    blocks: &[Row],
    first: EntryId,
    until: Offset,
    bytes_max: u64,
) -> Option<(EntryId, u64)> {
    let (mut end, mut bytes) = (None, 0);
    for block in &blocks[blocks.partition_point(|block| end_of(block) <= first)..] {
        let more = u64::from(block.raw_length) + u64::from(block.entries) * DECODED_BYTES;
        if block.first_offset >= until || (end.is_some() && bytes + more > bytes_max) {
            break;
        }
        (end, bytes) = (Some(end_of(block)), bytes + more);
    }
    Some((end?, bytes))
}

/// Each request has a task, so that several cores decompress and verify.
fn send(
    view: &Arc<View>,
    place: &Arc<Place>,
    range: EntryRange,
    reservation: Reservation,
) -> Request {
    let (reader, source, bytes) = (Arc::clone(view), Arc::clone(place), reservation.bytes());
    let answer = view.resources.tasks.spawn_returning("read-ahead-request", async move {
        Some((reader.entries_within(&source, range, bytes).await?, reservation))
    });
    Request { place: Arc::clone(place), range, bytes, answer }
}

/// Cancel-safe.
async fn first_answer(requests: &mut VecDeque<Request>) -> Option<(Vec<Entries>, Reservation)> {
    match requests.front_mut() {
        Some(request) => (&mut request.answer).await.ok()?,
        None => std::future::pending().await,
    }
}

/// False if an entry does not continue the log.
async fn decode(view: &View, fetched: &mut Fetched, answers: Vec<Entries>) -> bool {
    fetched.reserve(answers.iter().map(Entries::len).sum());
    for entries in answers {
        for place in 0..entries.len() {
            let added = entries.get(place).map(|entry| view.add_entry(fetched, &entry));
            if !matches!(added, Some(Ok(true))) {
                return false;
            }
            if (place + 1).is_multiple_of(ENTRIES_PER_STEP) || place + 1 == entries.len() {
                consume_budget().await;
            }
        }
    }
    true
}

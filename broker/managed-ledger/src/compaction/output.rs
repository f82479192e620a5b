//! The ledgers that a compaction round writes. They are opened on demand, rolled by size, and closed one by one.

use futures::{StreamExt, stream::FuturesOrdered};
use geminga_ledger::{AppendError, AppendFuture, LedgerWriter, entry::Payload};
use geminga_proto::{ids::Offset, storage::v1::EntryHeader};

use super::{
    rewrite::Rewritten,
    round::{Change, Compaction, CompactionError},
};
use crate::{
    entry_header,
    list::{Counts, Listed},
    time_index,
    types::StoredBatch,
};

/// Entries on their way to bookies.
const IN_FLIGHT_MAX: usize = 64;

/// The view that is being written.
pub(super) struct Output<'a> {
    run: &'a Compaction,
    open: Option<Writing>,
    /// Ledgers that are closed, and their bytes.
    written: Vec<(Listed, u64)>,
}

/// The view's open ledger.
struct Writing {
    writer: LedgerWriter,
    in_flight: FuturesOrdered<AppendFuture>,
    base_offset: Offset,
    counts: Counts,
}

impl<'a> Output<'a> {
    pub(super) fn new(run: &'a Compaction) -> Self {
        Self { run, open: None, written: Vec::new() }
    }

    pub(super) async fn take(
        &mut self,
        rewritten: Option<Rewritten>,
    ) -> Result<(), CompactionError> {
        let Some(Rewritten { batch, messages }) = rewritten else {
            tokio::task::yield_now().await;
            return Ok(());
        };
        let roll_bytes = self.run.resources.config.roll_bytes;
        // As in the log, publish times do not fall within a ledger.
        let ends = |counts: Counts| {
            counts.bytes >= roll_bytes || batch.header.publish_time_ms < counts.last_publish_ms
        };
        if self.open.as_ref().is_some_and(|open| ends(open.counts)) {
            self.close().await?;
        }
        let writing = match &mut self.open {
            Some(writing) => writing,
            open => {
                let base_offset = batch.base_offset;
                let writer = self.run.ask(|| Change::Open(base_offset)).await?;
                let writer = writer.ok_or_else(|| {
                    CompactionError::List("a ledger was opened without a writer".to_owned())
                })?;
                let (in_flight, counts) = (FuturesOrdered::new(), Counts::default());
                let writing = open.insert(Writing { writer, in_flight, base_offset, counts });
                if let Some(lineage) = &self.run.lineage {
                    let birth = lineage.first_view_entry(&batch.header, self.written.is_empty());
                    writing.append_entry(birth).await?; // not counted: it is no part of the view
                }
                writing
            }
        };
        writing.append(batch, messages).await
    }

    async fn close(&mut self) -> Result<(), CompactionError> {
        let Some(mut writing) = self.open.take() else { return Ok(()) };
        while let Some(answer) = writing.in_flight.next().await {
            answer?;
        }
        let sealed = Box::new(writing.writer.seal().await?);
        let (id, counts) = (sealed.id, writing.counts);
        self.run.ask(|| Change::Close(sealed.clone(), counts)).await?;
        let list = self.run.view.list();
        let listed = list.compacting.iter().find(|listed| listed.id == id).cloned();
        let listed = listed
            .ok_or_else(|| CompactionError::List(format!("ledger {id} is not listed any more")))?;
        debug_assert_eq!(listed.base_offset, writing.base_offset);
        self.written.push((listed, counts.bytes));
        Ok(())
    }

    pub(super) async fn end(mut self) -> Result<Vec<(Listed, u64)>, CompactionError> {
        self.close().await?;
        Ok(self.written)
    }
}

impl Writing {
    /// Sends the batch as soon as the writer has capacity for it (W5).
    async fn append(&mut self, batch: StoredBatch, messages: u64) -> Result<(), CompactionError> {
        self.counts.time_bound_ms = time_index::after(&self.counts, time_index::of_batch(&batch));
        let StoredBatch { header, payload, .. } = batch;
        let header = EntryHeader { time_bound_ms: self.counts.time_bound_ms, ..header };
        let entry = entry_header::encode(&header, payload);
        let bytes = entry.len() as u64;
        self.append_entry(entry).await?;
        let counts = &mut self.counts;
        counts.entries += 1;
        counts.bytes += bytes;
        counts.records += messages;
        counts.last_publish_ms = header.publish_time_ms;
        if counts.first_publish_ms == 0 {
            counts.first_publish_ms = header.publish_time_ms;
        }
        Ok(())
    }

    async fn append_entry(&mut self, entry: Payload) -> Result<(), CompactionError> {
        let bytes = entry.len();
        let append = loop {
            let append = self.writer.append(entry.clone());
            match append.refused() {
                Some(AppendError::Full) => self.writer.ready(bytes).await,
                Some(error) => return Err(error.into()),
                None => break append,
            }
        };
        self.in_flight.push_back(append);
        while self.in_flight.len() > IN_FLIGHT_MAX
            && let Some(answer) = self.in_flight.next().await
        {
            answer?;
        }
        Ok(())
    }
}

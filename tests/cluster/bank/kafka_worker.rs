//! A worker that turns commands into a debit and a credit each, in one Kafka transaction with its group's offsets.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use super::{BOOKS, BOOKS_SEGMENTS, FOR_KAFKA, audit::entries, worker::Outcomes};
use crate::kafka::{Holder, Holding};

struct KafkaWorker<'a> {
    /// Its place in [`FOR_KAFKA`].
    number: usize,
    outcomes: &'a Outcomes,
    transactions: u64,
    attempted: BTreeSet<u64>,
}

/// Works for ever, and starts a new client after each error, as a supervisor would.
pub(super) async fn work(number: usize, seeds: &[String], outcomes: &Outcomes) -> Infallible {
    let (input, kip890) = FOR_KAFKA[number];
    let how = Holding { seeds, transactional_id: input, input, output: BOOKS, kip890 };
    let mut worker = KafkaWorker { number, outcomes, transactions: 0, attempted: BTreeSet::new() };
    loop {
        let Err(error) = worker.run(Holder::start(how).await).await;
        eprintln!("the worker of {input} starts again: {error}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

impl KafkaWorker<'_> {
    /// A transaction with the first attempt of every fifth transfer is stored, and then aborted.
    async fn run(&mut self, mut holder: Holder) -> Result<Infallible, String> {
        loop {
            // Before the poll: it fences the last client, whose open transaction holds the group's offsets up.
            holder.begin().await?;
            let mut commands = Vec::new();
            while commands.is_empty() {
                commands = holder.poll().await?;
            }
            let number =
                |value: &[u8]| String::from_utf8_lossy(value).parse::<u64>().expect("a number");
            let transfers: Vec<(u32, u64)> =
                commands.iter().map(|(partition, value)| (*partition, number(value))).collect();
            let mut is_doomed = false;
            for (_, transfer) in &transfers {
                is_doomed |= self.attempted.insert(*transfer) && transfer.is_multiple_of(5);
            }
            self.transactions += 1;
            let txn = format!("kafka-{}-{}", self.number, self.transactions);
            for (partition, transfer) in transfers {
                // The native input has the numbers 0 and 1.
                let ordered_by = Some(2 * (1 + self.number as u32) + partition);
                for (entry, n) in entries(transfer, &txn, ordered_by, is_doomed).iter().zip(0..) {
                    holder.send((transfer as u32 / 4 + n) % BOOKS_SEGMENTS, &entry.value).await?;
                }
            }
            let has_committed = holder.end(!is_doomed).await?;
            self.outcomes.lock().insert(txn, has_committed);
        }
    }
}

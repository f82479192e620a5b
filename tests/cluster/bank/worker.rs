//! A worker that turns commands into a debit and a credit each, in one transaction with the commands' acks.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::StreamExt;
use geminga_client::{Client, Error, Producer, Reason, Received, Transaction};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

use super::{BOOKS, ORDERED, SUBSCRIPTION, audit::entries};

/// Shorter than a failover, so that some transactions time out.
const TIMEOUT: Duration = Duration::from_secs(4);

/// The most commands in one transaction.
const COMMANDS_MAX: usize = 3;

/// Whether each transaction committed, as far as its worker learned that.
pub(super) type Outcomes = Arc<Mutex<BTreeMap<String, bool>>>;

/// It has a runtime of its own. Dropping it closes all connections at once and aborts nothing, as a kill of its process would.
pub(super) struct Worker(Option<Runtime>);

#[derive(Clone)]
pub(super) struct Job {
    pub(super) servers: String,
    pub(super) input: &'static str,
    /// Empty: only the timeout ends what a killed worker left open.
    pub(super) transactional_id: String,
    pub(super) outcomes: Outcomes,
}

impl Worker {
    pub(super) fn start(job: Job) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        runtime.spawn(async move {
            // As a supervisor would restart it.
            while let Err(error) = Box::pin(job.run()).await {
                eprintln!("a worker starts again: {error}");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
        Self(Some(runtime))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.0.take().expect("it runs").shutdown_background();
    }
}

impl Job {
    async fn run(&self) -> Result<(), Error> {
        let client = Client::builder().server(&self.servers).build().await?;
        let books = client.producer(BOOKS).build().await?;
        let consumer = client.consumer(self.input, SUBSCRIPTION).build().await?;
        let mut chunks = consumer.ready_chunks(COMMANDS_MAX);
        while let Some(commands) = chunks.next().await {
            let commands: Vec<Received> = commands.into_iter().collect::<Result<_, _>>()?;
            let txn = client.transaction().transactional_id(&self.transactional_id);
            let txn = txn.timeout(TIMEOUT).begin().await?;
            let id = txn.id().to_string();
            let has_committed = match Box::pin(self.transfer(txn, &commands, &books)).await {
                Err(error) if error.reason() == Some(Reason::TxnAborted) => false,
                result => result?,
            };
            self.outcomes.lock().insert(id, has_committed);
        }
        Ok(())
    }

    /// Returns whether it committed. A transaction with the first attempt of every fifth transfer is stored, and then aborted.
    async fn transfer(
        &self,
        mut txn: Transaction,
        commands: &[Received],
        books: &Producer,
    ) -> Result<bool, Error> {
        let is_doomed =
            commands.iter().any(|one| number(one).is_multiple_of(5) && one.attempt == 1);
        commands.iter().for_each(|command| txn.accept(command));
        let id = txn.id().to_string();
        let sent = async {
            for command in commands {
                let ordered_by = (self.input == ORDERED).then_some(command.id.segment);
                for entry in entries(number(command), &id, ordered_by, is_doomed) {
                    txn.send(books, entry).await?;
                }
            }
            Ok::<(), Error>(())
        };
        // After a failed send the commit aborts, and reports the failure.
        if sent.await.is_ok() && is_doomed {
            let _or_aborted = txn.flush().await;
            return txn.abort().await.map(|()| false);
        }
        txn.commit().await.map(|()| true)
    }
}

fn number(command: &Received) -> u64 {
    String::from_utf8_lossy(&command.value).parse().expect("a number")
}

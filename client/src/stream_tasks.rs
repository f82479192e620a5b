//! Runs the segment streams of all producers and consumers of a client. Streams that are woken together run one after the other,
//! before the connection that takes their frames.

use futures::future::{BoxFuture, select};
use geminga_runtime::{tasks::Tasks, waits::PollOnWake};
use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};

/// The common owner of the streams on the runtime that started the last one. Streams of different runtimes never share a turn,
/// because one runtime may stop while the other goes on.
#[derive(Debug, Default)]
pub(crate) struct StreamTasks(Mutex<Option<(Id, Tasks)>>);

impl StreamTasks {
    /// Starts a stream, which is dropped when `owner` is aborted.
    pub(crate) fn spawn(&self, owner: &Tasks, name: &'static str, stream: BoxFuture<'static, ()>) {
        let runtime = Handle::current().id();
        let mut last = self.0.lock();
        last.take_if(|(id, _)| *id != runtime);
        let tasks = last.get_or_insert_with(|| (runtime, Tasks::new("client"))).1.clone();
        drop(last);
        let aborted = PollOnWake::new(owner.token().cancelled_owned());
        tasks.spawn_in_turns(name, async move {
            select(aborted, stream).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{
        runtime::{Builder, Runtime},
        sync::oneshot,
        task,
        time::sleep,
    };

    use super::*;

    fn runtime() -> Runtime {
        Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime")
    }

    fn run_until_idle(runtime: &Runtime) {
        runtime.block_on(async { sleep(Duration::from_secs(1)).await });
    }

    #[test]
    fn streams_share_a_turn_and_depend_on_neither_an_aborted_owner_nor_a_stopped_runtime() {
        let (streams, stopped, running) = (StreamTasks::default(), runtime(), runtime());
        let (mut owners, mut starts) = (Vec::new(), Vec::new());
        let ends = [&stopped, &running, &running, &running].map(|runtime| {
            let (start, started) = oneshot::channel::<()>();
            let (end, ended) = oneshot::channel::<task::Id>();
            let stream = Box::pin(async move {
                let _dropped = started.await;
                end.send(task::id()).expect("awaited");
            });
            let owner = Tasks::new("producer");
            runtime.block_on(async { streams.spawn(&owner, "stream", stream) });
            run_until_idle(runtime);
            owners.push(owner);
            starts.push(start);
            ended
        });
        drop(starts);
        owners[1].abort();
        run_until_idle(&running);
        let [_, aborted, third, fourth] = ends.map(|mut ended| ended.try_recv());
        assert_eq!(aborted, Err(oneshot::error::TryRecvError::Closed));
        assert_eq!(third.expect("it ran"), fourth.expect("it ran"));
    }
}

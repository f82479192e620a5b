//! A `Work` stream, frame by frame. It opens while it is read, so handlers go on meanwhile.

use futures::{
    FutureExt, StreamExt, TryFutureExt,
    channel::mpsc::{self, UnboundedSender},
    future::BoxFuture,
    stream::BoxStream,
};
use geminga_proto::{
    repeats::Repeats,
    v1::{
        OpenWork, WorkFrame, WorkReply, work_frame::Frame, work_reply::Reply,
        workers_client::WorkersClient,
    },
};
use tokio::task::coop::unconstrained;
use tonic::{Status, Streaming};

use super::Client;

/// The silence after which a stream counts as broken.
const SILENT_MS: u64 = 3_000;

/// Dropping it breaks the stream, as the end of a process does.
pub(super) struct Link {
    frames: UnboundedSender<WorkFrame>,
    replies: BoxStream<'static, Result<WorkReply, Status>>,
    heard_ms: u64,
    repeats: Repeats,
}

impl Link {
    pub(super) fn open(client: &Client, open: OpenWork) -> Self {
        let (frames, outbound) = mpsc::unbounded::<WorkFrame>();
        let mut workers = WorkersClient::new(client.channel());
        let opening: BoxFuture<'static, Result<Streaming<WorkReply>, Status>> =
            Box::pin(async move { Ok(workers.work(outbound).await?.into_inner()) });
        let link = Self {
            frames,
            replies: Box::pin(opening.try_flatten_stream()),
            heard_ms: client.scene.now_ms(),
            repeats: Repeats::default(),
        };
        link.send(Frame::Open(open));
        link
    }

    pub(super) fn send(&self, frame: Frame) {
        let _or_it_has_ended = self.frames.unbounded_send(WorkFrame { frame: Some(frame) });
    }

    /// The next reply that has arrived, or the end of the stream as an error.
    pub(super) fn take(&mut self, now_ms: u64) -> Option<Result<Reply, Status>> {
        let Some(next) = unconstrained(self.replies.next()).now_or_never() else {
            return (now_ms > self.heard_ms + SILENT_MS)
                .then(|| Err(Status::unavailable("the broker is silent")));
        };
        self.heard_ms = now_ms;
        let ended = || Status::unavailable("the broker ended the stream");
        let mut reply =
            next.transpose().and_then(|next| next.and_then(|next| next.reply).ok_or_else(ended));
        if let Ok(Reply::Jobs(jobs)) = &mut reply {
            for delivery in jobs.runs.iter_mut().filter_map(|run| run.delivery.as_mut()) {
                self.repeats.restore(delivery);
            }
        }
        Some(reply)
    }
}

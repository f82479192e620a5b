//! The server's side of a publish stream.

use std::time::Duration;

use geminga_proto::{
    FEATURE_LEVEL,
    reason::Reason,
    v1::{
        Batch, BatchRefused, OpenPublish, PublishCredit, PublishFrame, PublishOpened, PublishReply,
        Receipt, publish_frame, publish_reply,
    },
};
use tonic::{Status, Streaming};

use crate::{Out, go_away, soon};

/// A publish stream in the test's hands. Dropping it ends it.
pub struct PublishCall {
    pub open: OpenPublish,
    /// The `authorization` that it was opened with.
    pub authorization: Option<String>,
    pub(crate) frames: Streaming<PublishFrame>,
    pub(crate) replies: Out<PublishReply>,
}

impl PublishCall {
    pub async fn reply(&self, reply: publish_reply::Reply) {
        let _ = self.replies.send(Ok(PublishReply { reply: Some(reply) })).await; // the client may be gone
    }

    /// A frame that the client does not know.
    pub async fn unknown(&self) {
        let _ = self.replies.send(Ok(PublishReply { reply: None })).await; // the client may be gone
    }

    /// Ends the stream with this status.
    pub async fn end(self, status: Status) {
        let _ = self.replies.send(Err(status)).await; // the client may be gone
    }

    pub async fn opened(&self, persisted: u64, batches: u64, bytes: u64) {
        self.opened_at(FEATURE_LEVEL, persisted, (batches, bytes)).await;
    }

    /// As a server of this feature level.
    pub async fn opened_at(
        &self,
        feature_level: u32,
        persisted: u64,
        (granted_batches, granted_bytes): (u64, u64),
    ) {
        let token = match self.open.resume_token.is_empty() {
            true => format!("session {}", self.open.stream_number).into(),
            false => self.open.resume_token.clone(),
        };
        self.reply(publish_reply::Reply::Opened(PublishOpened {
            resume_token: token,
            last_persisted_sequence: persisted,
            granted_batches,
            granted_bytes,
            feature_level,
            ..PublishOpened::default()
        }))
        .await;
    }

    pub async fn batch(&mut self) -> Batch {
        soon(self.next()).await.expect("a batch, not the end")
    }

    /// The next batch; none when the client has left.
    pub async fn next(&mut self) -> Option<Batch> {
        loop {
            match self.frames.message().await.ok().flatten()?.frame {
                Some(publish_frame::Frame::Batch(batch)) => return Some(batch),
                Some(publish_frame::Frame::Ping(_)) => {}
                other => panic!("batches come on an open stream, not {other:?}"),
            }
        }
    }

    /// The next frame is a ping.
    pub async fn ping(&mut self) {
        let frame = soon(self.frames.message()).await.ok().flatten().and_then(|frame| frame.frame);
        assert!(matches!(frame, Some(publish_frame::Frame::Ping(_))), "a ping, not {frame:?}");
    }

    /// Nothing came until now: a client that would send does so at once.
    pub async fn nothing_comes(&mut self) {
        let frame = tokio::time::timeout(Duration::from_millis(30), self.frames.message()).await;
        assert!(frame.is_err(), "nothing should come, not {frame:?}");
    }

    pub async fn receipt(&self, batch: &Batch, base_offset: u64) {
        self.reply(publish_reply::Reply::Receipt(Receipt {
            hi_sequence: batch.hi_sequence,
            base_offset,
            count: batch.count,
            level: 1,
            epoch: 7,
            duplicate: false,
        }))
        .await;
    }

    pub async fn refuse(&self, batch: &Batch, reason: Reason, pushed_sequence: u64) {
        self.reply(publish_reply::Reply::Refused(BatchRefused {
            hi_sequence: batch.hi_sequence,
            reason: reason.as_str().to_owned(),
            message: "as the test says".to_owned(),
            retry_safe: true,
            pushed_sequence,
            record: None,
        }))
        .await;
    }

    pub async fn credit(&self, granted_batches: u64, granted_bytes: u64) {
        self.reply(publish_reply::Reply::Credit(PublishCredit { granted_batches, granted_bytes }))
            .await;
    }

    pub async fn go_away(&self, owner: Option<&str>) {
        self.reply(publish_reply::Reply::GoAway(go_away(owner))).await;
    }
}

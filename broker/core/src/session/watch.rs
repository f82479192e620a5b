//! Streams of changes: a topic's layout and owners, and the topics of a namespace.

use futures::{FutureExt, future::BoxFuture};
use geminga_connections::listener::{Connection, OutboxStream, StreamOutbox, outbox};
use geminga_proto::v1::{WatchReply, WatchRequest, WatchTopicsReply, WatchTopicsRequest};

use super::{BoxedCall, Session};
use crate::{
    context::{BrokerStreamSlot, SharedContext},
    discovery,
};

impl Session {
    /// Sends the topic's layout and owners at once, and again at every change.
    pub fn watch(&self, request: WatchRequest) -> BoxedCall<'_, OutboxStream<WatchReply>> {
        Box::pin(async move {
            let connection = self.connection.for_request();
            let slot = self.counted(self.shared.stream_slot(&connection))?;
            let topic = self.counted(discovery::open(&self.shared, &connection, &request).await)?;
            let zone = request.zone;
            Ok(self.spawn_watch(connection, slot, |shared, outbox| {
                Box::pin(async move {
                    let result = discovery::follow(&shared, topic, &zone, &outbox).await;
                    outbox.finish(result);
                })
            }))
        })
    }

    /// Sends the topics of a namespace, and then those that are created or deleted.
    pub fn watch_topics(
        &self,
        request: WatchTopicsRequest,
    ) -> BoxedCall<'_, OutboxStream<WatchTopicsReply>> {
        Box::pin(async move {
            let connection = self.connection.for_request();
            let slot = self.counted(self.shared.stream_slot(&connection))?;
            let watched =
                self.counted(discovery::open_topics(&self.shared, &connection, &request).await)?;
            Ok(self.spawn_watch(connection, slot, |shared, outbox| {
                Box::pin(async move {
                    let result = discovery::follow_topics(&shared, watched, &outbox).await;
                    outbox.finish(result);
                })
            }))
        })
    }

    /// Runs `follow` in a task of its own, for as long as the caller stays authorized.
    fn spawn_watch<R: Send + 'static>(
        &self,
        connection: Connection,
        slot: BrokerStreamSlot,
        follow: impl FnOnce(SharedContext, StreamOutbox<R>) -> BoxFuture<'static, ()>,
    ) -> OutboxStream<R> {
        let shared = self.shared.clone();
        let (sender, stream) = outbox(shared.config.limits.outbox_bytes_max);
        let cutter = sender.cutter();
        let following = Box::pin(follow(shared.clone(), sender).map(Ok));
        self.shared.streams.spawn("watch stream", async move {
            let _slot = slot;
            let _open = shared.metrics.stream("watch");
            let _sent_to_the_client = shared.while_allowed(&connection, cutter, following).await;
        });
        stream
    }
}

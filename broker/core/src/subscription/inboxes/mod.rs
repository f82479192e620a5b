//! Inboxes: queues in this broker's memory, for replies and for private queues. Nothing about them is stored.
//!
//! ```text
//! any broker ─► send ─► queue: the dispatcher's core over a log in memory ─► stream ─► the client that opened the inbox
//!                                 └─ dead letters ─► letters ─► router
//! ```
//! Records and reads succeed at once, so each event is handled to its end under the inbox's lock (`queue`, `frames`). The inbox's
//! task only keeps the time, and routes dead letters.

mod frames;
mod letters;
mod log;
mod queue;
mod send;
mod stream;

use std::{collections::BTreeMap, fmt, future::poll_fn, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use geminga_proto::{
    access::Action,
    inbox::InboxAddress,
    names::NamespaceName,
    reason::Reason,
    v1::{QueueSettings, SubscriptionSettings, SubscriptionType},
};
use geminga_runtime::{budget::ByteBudget, secret::unguessable};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::sleep_until};

pub(crate) use self::send::publish_anywhere;
pub(super) use self::stream::{is_for_inbox, serve};
use self::{letters::Route, queue::Queue};
use crate::{
    auth::Needs, catalog, config::Limits, context::SharedContext, errors::Refusal, lifecycle,
    listener::Connection,
};

/// The start of the producer name under which a broker stores the messages that it has routed.
pub(crate) const LANE_PRODUCER: &str = "amqp~";

/// The inboxes of this broker.
#[derive(Clone)]
pub(crate) struct Inboxes {
    open: Arc<Mutex<BTreeMap<InboxAddress, Arc<Inbox>>>>,
    memory: ByteBudget,
}

impl Inboxes {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self { open: Arc::default(), memory: ByteBudget::new(limits.inboxes_bytes_max) }
    }

    fn find(&self, address: &InboxAddress) -> Result<Arc<Inbox>, Refusal> {
        self.open.lock().get(address).cloned().ok_or_else(gone)
    }
}

/// The settings of an inbox.
#[derive(Default)]
pub(crate) struct NewInbox {
    pub settings: SubscriptionSettings,
    pub queue: QueueSettings,
    /// For the router of its dead letters.
    pub attributes: Bytes,
    pub routes_dead_letters: bool,
}

struct Inbox {
    address: InboxAddress,
    /// The only client that may consume it.
    owner: Connection,
    queue: Mutex<Queue>,
    /// Wakes its task.
    wake: Notify,
}

impl Inbox {
    /// Handles one event, with all that was due before it and all that follows from it.
    fn change<T>(&self, event: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queue = self.queue.lock();
        queue.follow_clock();
        let result = event(&mut queue);
        queue.run();
        if queue.needs_task() {
            self.wake.notify_one();
        }
        result
    }
}

/// An inbox, which ends when this is dropped.
pub(crate) struct Opened {
    inbox: Arc<Inbox>,
    shared: SharedContext,
}

impl Opened {
    pub(crate) fn address(&self) -> &InboxAddress {
        &self.inbox.address
    }

    /// The messages that wait, those that are held, and the consumers.
    pub(crate) fn counts(&self, is_use: bool) -> (u64, u64, u32) {
        self.inbox.change(|queue| queue.counts(is_use))
    }

    pub(crate) fn purge(&self) -> u64 {
        self.inbox.change(|queue| queue.core.purge().map_or(0, |(purged, _)| purged))
    }

    pub(crate) async fn dead_letters_routed(&self) {
        let mut is_routing = self.inbox.change(|queue| queue.is_routing.subscribe());
        let _never_closed = is_routing.wait_for(|is_routing| !is_routing).await;
    }

    /// Whether it has lost a message for lack of memory, and the time for which it has been full without an ack.
    pub(crate) fn fullness(&self) -> (bool, Duration) {
        let queue = self.inbox.queue.lock();
        (queue.has_overflowed, queue.full_since.map_or(Duration::ZERO, |since| since.elapsed()))
    }

    pub(crate) fn idle_for(&self) -> Option<Duration> {
        self.inbox.queue.lock().idle_for()
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        let _removed = self.shared.attached::<Inboxes>().open.lock().remove(&self.inbox.address);
        self.shared.metrics.inboxes.open.dec();
        self.inbox.change(Queue::end);
    }
}

impl fmt::Debug for Opened {
    /// Without the address, which lets anyone send to it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opened").finish_non_exhaustive()
    }
}

/// The permission to open an inbox in this namespace, or to send to one.
pub(crate) fn needs(shared: &SharedContext, by: &Connection, namespace: &NamespaceName) -> Needs {
    let actions = [Action::Publish, Action::Consume];
    Needs(vec![shared.authorizer.within(&by.pass().caller, namespace, &actions)])
}

/// Opens an inbox for a caller that passed the permission check. Its memory counts for the caller's tenant.
///
/// # Errors
/// INBOX_FULL; INVALID_FILTER; INVALID_REQUEST, also during an upgrade.
pub(crate) async fn open(
    shared: &SharedContext,
    owner: &Connection,
    namespace: &NamespaceName,
    mut new: NewInbox,
) -> Result<Opened, Refusal> {
    shared.knows_queues().await?;
    if new.settings.r#type == 0 {
        new.settings.r#type = SubscriptionType::Shared.into();
    }
    new.settings = catalog::settings(&new.settings)?;
    catalog::queue_settings::check(&new.queue, new.settings.r#type())?;
    if new.settings.retry.as_ref().is_some_and(|retry| !retry.dead_letter_topic.is_empty()) {
        return Err(Refusal::request("an inbox has no dead-letter topic: leave it out"));
    }
    let (key, mut secret, mut instance) = (random_key(shared), [0; 16], [0; 16]);
    secret.copy_from_slice(&key[..16]);
    instance.copy_from_slice(&shared.ownership.instance());
    let address = InboxAddress::new(namespace, instance, secret);
    let route = new.routes_dead_letters.then(|| {
        let by = lifecycle::letters_by(shared, owner.pass());
        Route::new(&address, &new, by, shared.random.u64())
    });
    let queue = Mutex::new(Queue::new(shared, owner.tenant(), new, &key)?);
    let inbox = Arc::new(Inbox { address, owner: owner.clone(), queue, wake: Notify::new() });
    shared.attached::<Inboxes>().open.lock().insert(inbox.address.clone(), Arc::clone(&inbox));
    shared.metrics.inboxes.open.inc();
    // As a stream's task it keeps the port open during a drain, so that replies still arrive.
    shared.streams.spawn("inbox", keep(Arc::clone(shared), Arc::clone(&inbox), route));
    Ok(Opened { inbox, shared: Arc::clone(shared) })
}

/// The broker's own random numbers follow from a seed of 64 bits. Only the simulation, whose runs must repeat, uses them here.
fn random_key(shared: &SharedContext) -> [u8; 32] {
    if shared.config.peer_transport.is_none() {
        return unguessable();
    }
    std::array::from_fn(|_| shared.random.u64() as u8)
}

/// The inbox's task. After the inbox's end it still routes the dead letters that were decided before.
async fn keep(shared: SharedContext, inbox: Arc<Inbox>, route: Option<Route>) {
    let mut routing: Option<BoxFuture<'_, u64>> = None;
    loop {
        let (letters, alarm, has_ended) = inbox.queue.lock().take_work();
        if let Some(route) = route.as_ref().filter(|_| !letters.is_empty()) {
            routing = Some(Box::pin(route.send(&shared, &inbox, letters)));
        }
        if has_ended && routing.is_none() {
            return;
        }
        let routed = poll_fn(|context| {
            routing.as_mut().map_or(Poll::Pending, |routing| routing.as_mut().poll(context))
        });
        let routed = tokio::select! {
            biased;
            () = shared.draining.over() => return inbox.change(Queue::end),
            number = routed => Some(number),
            () = inbox.wake.notified() => None,
            () = sleep_until(alarm) => None,
        };
        if routed.is_some() {
            routing = None;
        }
        let mut queue = inbox.queue.lock();
        queue.follow_clock();
        if let Some(number) = routed {
            queue.on_routed(number);
        }
    }
}

fn gone() -> Refusal {
    Refusal::new(Reason::InboxGone, "the inbox has ended, so nobody waits for messages there")
}

//! Unused producer names leave the window, and only through a snapshot (DD4). If one owner forgot a name that the next one still
//! knew, its new messages would be mistaken for duplicates.
//!
//! ```text
//! idle for days, or the window is full ──► left out of a snapshot ──► durable: forgotten
//!                                          who opens it meanwhile waits, and begins anew
//! ```

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use geminga_metadata::StoreError;
use tokio::time::Instant;

use super::{Answer, Publishing};
use crate::segment::under_way::take_outcome;
use crate::{
    dedup::ProducerId,
    error::ProducerError,
    owned_names,
    types::{ProducerOpen, ProducerOpened},
};

/// The interval between searches for idle names.
const LOOK_EVERY: Duration = Duration::from_secs(3600);
/// A full window evicts this fraction (as a divisor) of its names at once, because each eviction costs a snapshot.
const CAPACITY_PARTS: usize = 100;

/// Names that are being removed. While `leaving` is set, a snapshot without some of them is about to become durable, and no further
/// name is marked.
pub(in crate::segment) struct Names {
    /// The time of the next check. After a load, producers first get time to reconnect.
    next_look: Instant,
    search: Option<BoxFuture<'static, Found>>,
    /// To be left out of the next snapshot.
    idle: Vec<ProducerId>,
    /// The window is full, and a producer is waiting to be admitted.
    capacity_wanted: bool,
    leaving: bool,
    /// Opens that wait until names have been removed.
    waiting: Vec<(ProducerOpen, Opened)>,
}

type Opened = Answer<ProducerOpened, ProducerError>;
/// Names that belong to nobody.
type Found = Result<Vec<ProducerId>, StoreError>;

impl Names {
    pub(super) fn new() -> Self {
        Self {
            next_look: Instant::now() + LOOK_EVERY,
            search: None,
            idle: Vec::new(),
            capacity_wanted: false,
            leaving: false,
            waiting: Vec::new(),
        }
    }

    pub(in crate::segment) fn next_look(&self) -> Instant {
        self.next_look
    }

    /// Waits for the search for names without an owner to finish. Cancel-safe.
    pub(in crate::segment) async fn searched(&mut self) -> Found {
        take_outcome(&mut self.search).await
    }
}

impl Publishing {
    /// Periodically starts a search for idle names.
    pub(in crate::segment) fn watch_names(&mut self) {
        let now = self.shared.resources.moment();
        self.window.see_connected(now.now_ms);
        if Instant::now() < self.names.next_look || self.names.search.is_some() {
            return;
        }
        self.names.next_look = Instant::now() + LOOK_EVERY;
        let most_ms = self.shared.config().name_idle.as_millis() as u64;
        let idle = now.before(most_ms).map_or_else(Vec::new, |at| self.window.idle_names(at));
        if !idle.is_empty() && !self.shared.role().is_standby {
            let resources = Arc::clone(&self.shared.resources);
            let search = async move {
                resources.owners_of_names.without_owner(&resources.store, idle).await
            };
            self.names.search = Some(search.boxed());
        }
    }

    pub(in crate::segment) fn names_found(&mut self, found: Found) {
        match found {
            Ok(idle) => self.names.idle = idle,
            Err(error) => tracing::info!(
                topic = self.shared.segment.topic.0,
                segment = self.shared.segment.segment,
                %error,
                "idle producer names are looked for again later"
            ),
        }
    }

    /// The window is full: the stream is opened once names have left it.
    pub(super) fn wait_for_capacity(&mut self, open: ProducerOpen, answer: Opened) {
        self.names.capacity_wanted = true;
        self.wait_to_open("producers", open, answer);
    }

    /// The name is about to be forgotten: it begins anew after that.
    pub(super) fn wait_for_name(&mut self, open: ProducerOpen, answer: Opened) {
        self.wait_to_open("name_leaves", open, answer);
    }

    fn wait_to_open(&mut self, reason: &'static str, open: ProducerOpen, answer: Opened) {
        if self.names.waiting.len() >= self.shared.config().commands_max {
            return drop(answer.send(Err(self.too_many_producers())));
        }
        self.shared.metrics().hold(reason);
        self.names.waiting.push((open, answer));
    }

    pub(super) fn too_many_producers(&self) -> ProducerError {
        self.shared.metrics().refuse("producers");
        ProducerError::TooManyProducers { limit: self.shared.config().producers_max }
    }

    /// Forgets the names that a deduplication state omits, once it is durable. Returns the producers that waited for this, so that
    /// their streams can be opened.
    pub(in crate::segment) fn forget_names(&mut self) -> Vec<(ProducerOpen, Opened)> {
        if !std::mem::take(&mut self.names.leaving) {
            return Vec::new();
        }
        self.shared.metrics().names_forgotten.inc_by(self.window.forget_leaving());
        std::mem::take(&mut self.names.waiting)
    }

    /// Marks the names that are due for removal. Returns whether the next deduplication state omits them and must be written.
    /// Called while no such state is in flight, so the next durable one omits them.
    pub(in crate::segment) fn let_names_go(&mut self) -> bool {
        let wanted = self.names.capacity_wanted || !self.names.idle.is_empty();
        if !wanted || self.names.leaving {
            return false;
        }
        let mut names = std::mem::take(&mut self.names.idle);
        if std::mem::take(&mut self.names.capacity_wanted) {
            let config = self.shared.config();
            let count = config.producers_max.div_ceil(CAPACITY_PARTS);
            let now_ms = self.shared.now_ms();
            let recently =
                now_ms.saturating_sub(config.name_idle_min.as_millis() as u64) + 1..=now_ms;
            let may_go = |name: &ProducerId| !owned_names::is_owned(name);
            names.extend(self.window.longest_idle(count, recently, may_go));
        }
        self.names.leaving = self.window.let_go(&names) > 0;
        if !self.names.leaving {
            self.fail_waiting_opens(&self.too_many_producers());
        }
        self.names.leaving
    }

    /// No snapshot can be written now.
    pub(in crate::segment) fn keep_names(&mut self, error: &ProducerError) {
        self.names.leaving = false;
        self.window.keep_leaving();
        self.fail_waiting_opens(error);
    }

    pub(super) fn fail_waiting_opens(&mut self, error: &ProducerError) {
        for (_, answer) in std::mem::take(&mut self.names.waiting) {
            let _ = answer.send(Err(error.clone()));
        }
    }
}

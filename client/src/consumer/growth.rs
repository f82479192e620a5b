//! Adds a topic's new segments to a consumer or reader of all segments.

use std::{
    future::Future,
    pin::pin,
    sync::Arc,
    task::{Context, Waker},
};

use geminga_runtime::waits::Changed;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::{
    Position, Sources,
    crowd::Role,
    segment_stream::{Settings, Target},
};
use crate::layout::{Known, LayoutWatch};

/// The parts needed to open a new segment's stream.
pub(super) struct Growth {
    /// Never locked: the mutex keeps consumers `Sync`.
    layout: Mutex<Changed<Arc<Known>>>,
    settings: Settings,
    role: Role,
    /// Kept because messages may be polled from outside this runtime.
    runtime: Handle,
}

impl std::fmt::Debug for Growth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Growth(..)")
    }
}

impl Growth {
    pub(super) fn new(layout: &LayoutWatch, mut settings: Settings, role: Role) -> Self {
        // Everything in a new segment is newer than the reader, so it starts at the beginning. A subscription's cursor there
        // already does.
        if let Target::Reader { from, .. } = &mut settings.target {
            *from = Position::Earliest.on_the_wire();
        }
        Self { layout: Mutex::new(layout.changed()), settings, role, runtime: Handle::current() }
    }

    /// Whether the layout has changed since the last call. The next change wakes `waker`.
    fn has_news(&mut self, waker: &Waker) -> bool {
        let (mut context, mut any) = (Context::from_waker(waker), false);
        while pin!(self.layout.get_mut().next()).poll(&mut context).is_ready() {
            any = true;
        }
        any
    }
}

impl Sources {
    /// Opens the streams of new segments. Their failures are reported like those of any other segment.
    pub(super) fn follow_growth(&mut self, waker: &Waker) {
        let Some(growth) = &mut self.growth else { return };
        // A consumer that has ended must stay ended, or it would replace the consumer that replaced it.
        if growth.has_news(waker) && !self.sources.values().all(|of| of.handover.has_ended()) {
            self.add_missing();
        }
    }

    /// Opens the stream of each segment that has none.
    pub(super) fn add_missing(&mut self) {
        let Some(growth) = &self.growth else { return };
        let (role, settings) = (growth.role.clone(), growth.settings.clone());
        let runtime = growth.runtime.clone();
        let _inside = runtime.enter();
        for segment in self.layout.get().table.segments() {
            if !self.sources.contains_key(&segment) {
                self.add((segment, role.clone()), &settings, None);
            }
        }
    }
}

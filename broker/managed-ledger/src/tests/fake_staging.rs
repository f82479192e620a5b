//! Staging objects in memory, one for each payload.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use geminga_proto::ids::{LedgerId, SegmentId, TopicId};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::harness::SEGMENT;
use crate::staging::{ObjectId, Purpose, Reference, ResolveError, Staging};

#[derive(Debug, Default)]
pub(super) struct FakeStaging(Arc<Mutex<State>>);

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<ObjectId, Bytes>,
    /// That of new objects and of new pins.
    pub(super) generation: u64,
    /// Uploads and reads fail.
    pub(super) is_down: bool,
    pub(super) refuses_pins: bool,
    /// The duration of the uploads that begin from now on.
    pub(super) upload_time: Duration,
    /// The number of uploads that were begun.
    pub(super) uploads: u64,
    /// Every attempt.
    pub(super) pins: Vec<LedgerId>,
    pub(super) resolved_bytes: u64,
    pub(super) fallback_bytes: u64,
    /// One for each call of `resolve`, as `Debug` prints it.
    pub(super) purposes: Vec<String>,
}

impl FakeStaging {
    pub(super) fn new() -> Arc<Self> {
        Arc::default()
    }

    pub(super) fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut self.0.lock())
    }
}

fn reference(object: ObjectId, payload: &[u8]) -> Reference {
    let length = payload.len() as u32;
    Reference { object, object_bytes: length, offset: 0, length, crc32c: 0, topic: SEGMENT.topic }
}

impl Staging for FakeStaging {
    fn stage(&self, _: SegmentId, payload: Bytes) -> BoxFuture<'static, Option<Reference>> {
        let (object, uploaded) = self.with(|it| {
            it.uploads += 1;
            let object = ObjectId { generation: it.generation, time_ms: 0, nonce: it.uploads };
            (object, sleep(it.upload_time))
        });
        let state = Arc::clone(&self.0);
        let ended = uploaded.map(move |()| {
            let mut state = state.lock();
            (!state.is_down).then(|| {
                state.objects.insert(object, payload.clone());
                reference(object, &payload)
            })
        });
        ended.boxed()
    }

    fn find(&self, _: TopicId, payload: &[u8]) -> Option<Reference> {
        let state = self.0.lock();
        let found = state.objects.iter().rfind(|(_, stored)| stored[..] == *payload);
        found.map(|(object, _)| reference(*object, payload))
    }

    fn resolve<'a>(
        &'a self,
        references: &'a [Reference],
        purpose: Purpose<'a>,
    ) -> BoxFuture<'a, Result<Vec<Bytes>, ResolveError>> {
        let payloads = self.with(|it| {
            it.purposes.push(format!("{purpose:?}"));
            if it.is_down {
                return Err(ResolveError::Unavailable("the store is down".to_owned()));
            }
            it.resolved_bytes += references.iter().map(|one| u64::from(one.length)).sum::<u64>();
            let payloads = references.iter().map(|one| it.objects.get(&one.object).cloned());
            let missing = || ResolveError::Damaged("a staging object is missing".to_owned());
            payloads.collect::<Option<Vec<_>>>().ok_or_else(missing)
        });
        std::future::ready(payloads).boxed()
    }

    fn pin(&self, ledger: LedgerId) -> BoxFuture<'static, Option<u64>> {
        let oldest = self.with(|it| {
            it.pins.push(ledger);
            (!it.refuses_pins).then_some(it.generation)
        });
        std::future::ready(oldest).boxed()
    }

    fn oldest_accepted(&self) -> u64 {
        self.with(|it| it.generation)
    }

    fn count_fallback(&self, bytes: u64) {
        self.with(|it| it.fallback_bytes += bytes);
    }
}

//! Puts the writer, the cache and the resolver together.

use std::sync::Arc;

use geminga_base::config::{DisklessConfig, MemoryAlarm};

use crate::{cache::BlockCache, resolve::Resolver, store::StagingStore, writer::ObjectWriter};

/// The staging objects of one broker.
pub(crate) struct StagingObjects {
    pub(crate) writer: ObjectWriter,
    pub(crate) cache: Arc<BlockCache>,
    pub(crate) resolver: Resolver,
}

impl StagingObjects {
    pub(crate) fn start(
        config: &DisklessConfig,
        alarm: MemoryAlarm,
        store: Arc<StagingStore>,
    ) -> Self {
        let gauge = store.metrics.cache_bytes.clone();
        let cache = BlockCache::new(config.cache_bytes, alarm, gauge, store.tasks.clone());
        Self {
            writer: ObjectWriter::start(config, Arc::clone(&store), Arc::clone(&cache)),
            resolver: Resolver::new(config, store, Arc::clone(&cache)),
            cache,
        }
    }
}

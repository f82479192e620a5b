//! The lock of a table that all publishers read, and that changes seldom.

use geminga_runtime::counts::GLOBAL_LOCKS;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Reads are counted like writes, because readers share its cache line.
#[derive(Debug, Default)]
pub(crate) struct GlobalRwLock<T>(RwLock<T>);

impl<T> GlobalRwLock<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(RwLock::new(value))
    }

    /// Not reentrant: a second read deadlocks if a writer waits for the first.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, T> {
        GLOBAL_LOCKS.add(1);
        self.0.read()
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, T> {
        GLOBAL_LOCKS.add(1);
        self.0.write()
    }
}

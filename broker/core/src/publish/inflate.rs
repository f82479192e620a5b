//! Threads for checking large batches. On the runtime's threads such a check would delay other connections, heartbeats and leases.

use std::sync::LazyLock;

use geminga_runtime::io::Io;

/// A batch that inflates to at most this size is checked in its connection's task, which takes about a millisecond.
pub const INFLATE_INLINE_BYTES_MAX: usize = 1 << 20;

static THREADS: LazyLock<Io> = LazyLock::new(|| {
    Io::threads("inflate", std::thread::available_parallelism().map_or(1, usize::from))
});

/// Runs the check of a large batch on those threads.
pub async fn inflate_elsewhere<T: Send + 'static>(check: impl FnOnce() -> T + Send + 'static) -> T {
    THREADS.run(check).await
}

//! Compares the process's resident memory with its high watermark, and sets the memory alarm.
//!
//! An allocator keeps freed memory. It must return that before the alarm is raised, and while it lasts.

use std::{thread, time::Duration};

use geminga_broker::config::MemoryAlarm;
use geminga_runtime::{
    limits::{anonymous_memory, release_free_memory},
    units::ByteSize,
};
use tokio::time::Instant;

/// The next measurement comes before memory that grows at this rate can reach the watermark.
const GROWTH_BYTES_PER_MS: u64 = 2 << 20;
const PAUSE_MS_MIN: u64 = 5;
const PAUSE_MS_MAX: u64 = 1_000;
/// Releasing memory locks the heaps, so a pause of this many times its duration follows it.
const RELEASE_PAUSE_TIMES: u32 = 20;
const RELEASE_PAUSE_MIN: Duration = Duration::from_millis(100);
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Watches for the life of the process. It has its own thread, since an overloaded runtime would measure late.
pub(super) fn watch(watermark: u64, alarm: MemoryAlarm) {
    if anonymous_memory().is_none() {
        return tracing::warn!(
            "this system reports no resident memory, so there is no memory alarm"
        );
    }
    let started =
        thread::Builder::new().name("watermark".into()).spawn(move || run(watermark, &alarm));
    if let Err(error) = started {
        tracing::warn!(%error, "cannot start a thread, so there is no memory alarm");
    }
}

fn run(watermark: u64, alarm: &MemoryAlarm) {
    let (mut release_at, mut warn_at, mut resident) = (Instant::now(), Instant::now(), 0);
    loop {
        // It fails while the process is out of file descriptors.
        resident = anonymous_memory().unwrap_or(resident);
        let now = Instant::now();
        // The alarm ends a little lower, so that it does not flap.
        let threshold = if alarm.is_raised() { watermark - watermark / 24 } else { watermark };
        if resident > threshold && now >= release_at {
            release_free_memory();
            release_at = now + (now.elapsed() * RELEASE_PAUSE_TIMES).max(RELEASE_PAUSE_MIN);
            resident = anonymous_memory().unwrap_or(resident);
        }
        alarm.set(resident > threshold);
        if resident > watermark && now >= warn_at {
            warn_at = now + WARN_EVERY;
            tracing::warn!(watermark = %ByteSize(watermark), resident_bytes = resident, "memory is above its high watermark; if this lasts, raise memory.limit_bytes");
        }
        let pause_ms = watermark.saturating_sub(resident) / GROWTH_BYTES_PER_MS;
        thread::sleep(Duration::from_millis(pause_ms.clamp(PAUSE_MS_MIN, PAUSE_MS_MAX)));
    }
}

//! Catch-up reads slow down until publishes take at most twice their usual time (RD8).
//!
//! Readers at full speed fill the queue of whatever limits them: cores, a link or a disk. Publishes wait in the same queue, so their
//! time shows it, whichever it is. All readers of a broker share one rate, which falls after a round with a slow publish, and rises
//! after any other round in which it held a reader back. Publishes that stay slow at the lowest rate define the new usual time, so
//! the rate recovers if the readers were not the cause.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{OVERHEAD_BYTES, scaled};

/// The first publish after this time ends a round. The rate then holds for two rounds.
const ROUND: Duration = Duration::from_millis(100);
/// Publishes that are further apart hold no reader back.
const GAP_MAX: Duration = Duration::from_millis(500);
/// The rounds that are remembered, and the fewest from which the usual time is known.
const ROUNDS_MAX: usize = 32;
const ROUNDS_MIN: usize = 16;
/// The usual time may fall unnoticed, so it is measured again after this many rounds above the lowest rate.
const STALE_ROUNDS: u32 = 600;
/// The share of rounds that readers may make slow. Such a round delays several publishes, which count for the p99.
const SLOW_SHARE: f64 = 0.05;
/// The sum of the rate's relative steps up and down.
const STEP: f64 = 0.3;
/// A read waits no longer than it would take at this rate, so small reads do not queue behind large ones.
const READ_RATE_MIN: u64 = 512 << 10;
const WAIT_MAX: Duration = Duration::from_millis(500);
const BURSTS_PER_SECOND: u64 = 250;
const BURST_BYTES_MIN: u64 = 512 << 10;
/// The resolution of timers. Shorter delays are ignored.
const TICK: Duration = Duration::from_millis(1);

/// The throttle of one broker. Publishes take its lock once in a round, and readers only while there are publishes.
#[derive(Debug)]
pub(crate) struct Throttle {
    origin: Instant,
    /// In microseconds since the origin.
    round_ends: AtomicU64,
    holds_until: AtomicU64,
    /// The time of this round's slowest publish, in microseconds.
    slowest: AtomicU64,
    published_bytes: AtomicU64,
    state: Mutex<State>,
}

/// Pure. Points in time count from the origin.
#[derive(Debug, Default)]
struct State {
    /// In bytes per second.
    rate: u64,
    rate_min: u64,
    publish_rate: u64,
    /// The turn of the next read.
    free_at: Duration,
    round: Option<Round>,
    /// The slowest publish of each of the latest rounds in which readers had a low rate, and the rounds since then.
    calm: VecDeque<Duration>,
    rounds_since_calm: u32,
    /// The consecutive rounds near the lowest rate. The first are not calm, or each short disturbance would pass for usual.
    low_rounds: usize,
}

#[derive(Debug)]
struct Round {
    began: Duration,
    read_bytes: u64,
    has_held: bool,
}

impl Throttle {
    pub(crate) fn new(rate_min: u64) -> Self {
        let (origin, rate_min) = (Instant::now(), rate_min.max(READ_RATE_MIN));
        let state = Mutex::new(State { rate: rate_min, rate_min, ..State::default() });
        let (round_ends, holds_until, slowest, published_bytes) = Default::default();
        Self { origin, round_ends, holds_until, slowest, published_bytes, state }
    }

    /// Notes that a batch was stored after this time.
    pub(crate) fn note_publish(&self, bytes: u64, took: Duration, now: Instant) {
        self.published_bytes.fetch_add(bytes + OVERHEAD_BYTES, Relaxed);
        if micros(took) > self.slowest.load(Relaxed) {
            self.slowest.fetch_max(micros(took), Relaxed);
        }
        let (now, ends) = (now - self.origin, self.round_ends.load(Relaxed));
        if micros(now) < ends
            || self
                .round_ends
                .compare_exchange(ends, micros(now + ROUND), Relaxed, Relaxed)
                .is_err()
        {
            return;
        }
        let slowest = Duration::from_micros(self.slowest.swap(0, Relaxed));
        let published = self.published_bytes.swap(0, Relaxed);
        let mut state = self.state.lock();
        let ended = state.round.replace(Round { began: now, read_bytes: 0, has_held: false });
        if let Some(round) = ended.filter(|round| now <= round.began + GAP_MAX + took) {
            state.publish_rate =
                scaled(published, 1_000_000, micros(now.saturating_sub(round.began)));
            state.adapt(&round, slowest, now);
            self.holds_until.store(micros(now + 2 * ROUND), Relaxed);
        }
    }

    /// The bytes that may be fetched at once, while there are publishes. One can queue behind them, however low the rate is.
    pub(crate) fn burst_bytes(&self, now: Instant) -> Option<u64> {
        self.holds(now).then(|| (self.state.lock().rate() / BURSTS_PER_SECOND).max(BURST_BYTES_MIN))
    }

    /// Counts a read, and returns the time until its turn.
    pub(crate) fn take(&self, bytes: u64, now: Instant) -> Option<Duration> {
        (bytes > 0 && self.holds(now)).then(|| self.state.lock().take(bytes, now - self.origin))?
    }

    fn holds(&self, now: Instant) -> bool {
        micros(now - self.origin) < self.holds_until.load(Relaxed)
    }
}

impl State {
    /// At least twice the rate of publishes, so an application that publishes what it reads does not hold itself back.
    fn rate(&self) -> u64 {
        let rate = if self.calm.len() < ROUNDS_MIN { self.rate_min } else { self.rate };
        rate.max(2 * self.publish_rate)
    }

    fn take(&mut self, bytes: u64, now: Duration) -> Option<Duration> {
        let time = time_of(bytes, self.rate());
        let (round, turn) = (self.round.as_mut()?, self.free_at.clamp(now, now + WAIT_MAX));
        self.free_at = turn + time;
        let wait = (turn - now).min(time_of(bytes, READ_RATE_MIN));
        round.read_bytes += bytes;
        round.has_held |= wait > TICK;
        (wait > TICK).then(|| wait - TICK) // timers round up
    }

    fn adapt(&mut self, round: &Round, slowest: Duration, now: Duration) {
        let has_read_little = round.began + 2 * time_of(round.read_bytes, self.rate_min) <= now;
        self.rounds_since_calm += 1;
        let is_low = self.rate - self.rate_min < self.rate_min / 2;
        self.low_rounds = if is_low { self.low_rounds + 1 } else { 0 };
        if has_read_little || self.calm.len() < ROUNDS_MIN || self.low_rounds > ROUNDS_MIN {
            self.calm.truncate(ROUNDS_MAX - 1);
            self.calm.push_front(slowest);
            self.rounds_since_calm = 0;
        } else if self.rounds_since_calm == STALE_ROUNDS {
            self.calm.clear();
        }
        let Some(limit) = self.limit() else { return };
        // The steps cancel out at this share of slow rounds, so a disk that is erratic anyway does not keep the rate down.
        let slow_anyway = self.calm.iter().filter(|took| **took > limit).count();
        let share = slow_anyway as f64 / self.calm.len() as f64 + SLOW_SHARE;
        let factor = match slowest > limit {
            true if !has_read_little => 1.0 / (1.0 + STEP * (1.0 - share)),
            false if round.has_held => 1.0 + STEP * share,
            _ => return,
        };
        self.rate = ((self.rate as f64 * factor) as u64).max(self.rate_min);
    }

    /// The time beyond which a publish is slow. It is below twice the usual time, since the rate falls only after it was exceeded.
    fn limit(&self) -> Option<Duration> {
        let count = Some(self.calm.len()).filter(|count| *count >= ROUNDS_MIN)?;
        let mut times = [Duration::ZERO; ROUNDS_MAX];
        times.iter_mut().zip(&self.calm).for_each(|(place, took)| *place = *took);
        let usual = *times[..count].select_nth_unstable(count / 2).1;
        Some(usual + TICK.max(usual / 2))
    }
}

fn micros(time: Duration) -> u64 {
    time.as_micros() as u64
}

fn time_of(bytes: u64, rate: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / rate as f64)
}

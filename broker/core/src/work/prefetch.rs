//! Measures a worker's speed, which decides how many jobs it gets ahead of its free handlers (WK2). Pure.

const PERIOD_MS_MIN: u64 = 100;
const PERIOD_MS_MAX: u64 = 1_000;
const ROUND_TRIPS_PER_PERIOD: u64 = 4;
const AHEAD_MAX: u64 = 20_000;

/// A value for the current period, and one for the period before it.
#[derive(Clone, Copy, Default)]
pub(super) struct Periods {
    began_ms: u64,
    current: u64,
    previous: u64,
}

impl Periods {
    fn at(self, now_ms: u64, period_ms: u64) -> Self {
        match (now_ms - self.began_ms) / period_ms {
            0 => self,
            1 => Self { began_ms: self.began_ms + period_ms, current: 0, previous: self.current },
            _ => Self { began_ms: now_ms, current: 0, previous: 0 },
        }
    }

    pub(super) fn add(&mut self, count: u64, now_ms: u64, period_ms: u64) {
        *self = self.at(now_ms, period_ms);
        self.current += count;
    }

    /// An estimate of the sum over the last `period_ms`.
    pub(super) fn sum(self, now_ms: u64, period_ms: u64) -> u64 {
        let Self { began_ms, current, previous } = self.at(now_ms, period_ms);
        current + previous * (began_ms + period_ms - now_ms) / period_ms
    }
}

/// The clock for a worker's speed. It stops while the worker has no job and waits for an owner. Otherwise a slow owner would make the
/// worker seem slow, and get smaller and smaller takes.
#[derive(Default)]
pub(super) struct SpeedClock {
    stopped_at_ms: Option<u64>,
    behind_ms: u64,
}

impl SpeedClock {
    pub(super) fn read(&self, now_ms: u64) -> u64 {
        self.stopped_at_ms.unwrap_or(now_ms) - self.behind_ms
    }

    pub(super) fn set_stopped(&mut self, is_stopped: bool, now_ms: u64) {
        self.behind_ms = now_ms - self.read(now_ms);
        self.stopped_at_ms = is_stopped.then_some(now_ms);
    }
}

/// Its times are those of a [`SpeedClock`].
#[derive(Default)]
pub(super) struct Prefetch {
    starts: Periods,
    free_max: Periods,
    /// The shortest time from sending a job for an idle handler to the report of its start.
    round_trip_ms: Option<u64>,
    /// The number of the last such job, and the time of its sending.
    pub probe: Option<(u64, u64)>,
}

impl Prefetch {
    pub(super) fn period_ms(&self) -> u64 {
        (self.round_trip_ms.unwrap_or(0) * ROUND_TRIPS_PER_PERIOD)
            .clamp(PERIOD_MS_MIN, PERIOD_MS_MAX)
    }

    /// The jobs with the numbers `[first, end)` have started. The worker had reported `free` before that.
    pub(super) fn on_started(&mut self, (first, end): (u64, u64), free: u64, now_ms: u64) {
        if let Some((_, sent_ms)) = self.probe.take_if(|probe| (first..end).contains(&probe.0)) {
            self.round_trip_ms = Some(self.round_trip_ms.unwrap_or(u64::MAX).min(now_ms - sent_ms));
        }
        let period_ms = self.period_ms();
        self.starts.add(end - first, now_ms, period_ms);
        self.free_max = self.free_max.at(now_ms, period_ms);
        self.free_max.current = self.free_max.current.max(free);
    }

    pub(super) fn reset(&mut self) {
        self.starts = Periods::default();
    }

    /// The starts of the last period, without those that have only made idle handlers busy. `working` jobs are started and not settled.
    pub(super) fn ahead(&self, working: u64, now_ms: u64) -> u64 {
        let period_ms = self.period_ms();
        let free = self.free_max.at(now_ms, period_ms);
        let filled = free.current.max(free.previous).min(working);
        self.starts.sum(now_ms, period_ms).saturating_sub(filled).min(AHEAD_MAX)
    }
}

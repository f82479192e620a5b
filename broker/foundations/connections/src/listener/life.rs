//! Stream liveness: heartbeats in both directions, and a maximum age. Pure: the caller passes the time in.
//!
//! ```text
//! opened ── heartbeats ── nothing received for 3 intervals: STREAM_SILENT
//!    └── maximum age: GoAway ── drain_by ── accepted work is answered: the end
//! ```

use std::time::Duration;

use geminga_base::errors::Refusal;
use geminga_metadata::LeaseStatus;
use geminga_proto::reason::Reason;
use tokio::time::Instant;

/// Shortest interval that a client may ask for, milliseconds.
const HEARTBEAT_MS_MIN: u32 = 1_000;
/// Time between two beats, as a fraction of the interval (2/5). After a reply the next pong comes at the second beat at the
/// latest, which is still within the interval.
const BEATS: (u32, u32) = (2, 5);
/// The fraction of its age after which a stream that could not be asked to leave is checked again.
const RESPITE: u32 = 10;
/// Beats without a sign of life: more than three intervals, less than four.
const QUIET_MAX: u32 = 8;

/// Validates the heartbeat interval of an open frame.
///
/// # Errors
/// INVALID_REQUEST for an interval below a second that is not 0.
pub fn check_heartbeat(heartbeat_ms: u32) -> Result<(), Refusal> {
    if heartbeat_ms > 0 && heartbeat_ms < HEARTBEAT_MS_MIN {
        let message =
            format!("heartbeat_ms is {heartbeat_ms}, but must be 0 or at least {HEARTBEAT_MS_MIN}");
        return Err(Refusal::request(message).with("heartbeat_ms_min", HEARTBEAT_MS_MIN));
    }
    Ok(())
}

/// Whether the stream is reading its client's frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamReadState {
    Listens,
    /// The stream is not reading, for a reason of its own, or has sent its last reply.
    Deaf,
    /// The stream is not reading, because the client does not read its replies.
    Full,
}

/// Replies put into the outgoing buffer, and taken out of it, as totals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplyCounts {
    pub pushed: u64,
    pub taken: u64,
}

/// An action that the stream's task must carry out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LivenessAction {
    /// Send a pong, so that the client knows that the server is alive.
    Say,
    /// End the stream: the client has been silent for too long.
    Silent,
    /// Ask the client to reconnect by this time.
    Go(Instant),
    /// End the stream: its time to leave is over.
    Leave,
}

/// The liveness state of one stream.
#[derive(Clone, Debug)]
pub struct StreamLiveness {
    beat: Option<Duration>,
    beat_at: Option<Instant>,
    heard: bool,
    quiet: u32,
    before: ReplyCounts,
    go_at: Option<Instant>,
    leave_at: Option<Instant>,
    drain: Duration,
    age: Duration,
    lease_status: LeaseStatus,
}

impl StreamLiveness {
    /// Starts at `now`, with this heartbeat interval (0: none). At `age` the client is asked to reconnect, and has `drain` to do
    /// so. No client is asked while claims are provisional (O3), because reconnecting may need the store.
    pub fn new(
        now: Instant,
        heartbeat_ms: u32,
        age: Duration,
        drain: Duration,
        lease_status: LeaseStatus,
    ) -> Self {
        let beat = (heartbeat_ms > 0).then(|| beat_of(heartbeat_ms));
        Self {
            beat,
            beat_at: beat.map(|beat| now + beat),
            heard: true,
            quiet: 0,
            before: ReplyCounts::default(),
            go_at: now.checked_add(age),
            leave_at: None,
            drain,
            age,
            lease_status,
        }
    }

    /// Asks the client to reconnect at the next check. A client without a heartbeat is left alone: it may use bare generated stubs,
    /// and not resume.
    pub fn go_early(&mut self, now: Instant) {
        if self.beat.is_some() {
            self.go_at = self.go_at.map(|at| at.min(now));
        }
    }

    /// Changes the heartbeat interval, to at least a second. The silence so far does not count towards the new one.
    pub fn set_heartbeat(&mut self, heartbeat_ms: u32, now: Instant) {
        let beat = beat_of(heartbeat_ms.max(HEARTBEAT_MS_MIN));
        if self.beat != Some(beat) {
            (self.beat, self.beat_at, self.quiet) = (Some(beat), Some(now + beat), 0);
        }
    }

    /// For a client in this process, which can be asked to reconnect but is never silent.
    pub fn stop_beats(&mut self) {
        self.beat_at = None;
    }

    /// Records that a frame arrived.
    pub fn heard(&mut self) {
        self.heard = true;
    }

    /// The time of the next check; none if nothing will ever be due.
    pub fn next(&self) -> Option<Instant> {
        [self.beat_at, self.go_at, self.leave_at].into_iter().flatten().min()
    }

    /// Resolves when a check is due. Cancel-safe.
    pub async fn due(&self) {
        match self.next() {
            Some(at) => tokio::time::sleep_until(at).await,
            None => std::future::pending().await,
        }
    }

    /// The next action that is due; call it until it returns none.
    pub fn look(
        &mut self,
        now: Instant,
        traffic: ReplyCounts,
        hearing: StreamReadState,
    ) -> Option<LivenessAction> {
        let reached = |at: &mut Option<Instant>| at.take_if(|at| *at <= now).is_some();
        if reached(&mut self.leave_at) {
            return Some(LivenessAction::Leave);
        }
        if reached(&mut self.go_at) {
            if self.lease_status.confirmed() {
                let by = now + self.drain;
                self.leave_at = Some(by);
                return Some(LivenessAction::Go(by));
            }
            // Each stream picks its own time for the next check, so that they do not all reconnect when an outage ends.
            self.go_at = now.checked_add(respite(self.age));
        }
        if reached(&mut self.beat_at) {
            self.beat_at = self.beat.map(|beat| now + beat);
            return self.beat(traffic, hearing);
        }
        None
    }

    fn beat(&mut self, traffic: ReplyCounts, hearing: StreamReadState) -> Option<LivenessAction> {
        let before = std::mem::replace(&mut self.before, traffic);
        let alive = match hearing {
            StreamReadState::Listens => self.heard,
            StreamReadState::Deaf => true,
            StreamReadState::Full => self.heard || traffic.taken > before.taken,
        };
        self.heard = false;
        self.quiet = if alive { 0 } else { self.quiet + 1 };
        if self.quiet >= QUIET_MAX {
            return Some(LivenessAction::Silent);
        }
        // A pong behind a full buffer would not reach the client any sooner.
        let says = traffic.pushed == before.pushed && hearing != StreamReadState::Full;
        says.then_some(LivenessAction::Say)
    }
}

fn beat_of(heartbeat_ms: u32) -> Duration {
    Duration::from_millis(heartbeat_ms.into()) * BEATS.0 / BEATS.1
}

/// Pause before an old stream that could not be asked to reconnect is checked again.
pub fn respite(age: Duration) -> Duration {
    (age / RESPITE).max(Duration::from_millis(100))
}

/// Refuses a client that has been silent for too long.
pub fn silent() -> Refusal {
    let message = "the client sent nothing for three heartbeat intervals";
    Refusal::new(Reason::StreamSilent, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);
    const DRAIN: Duration = Duration::from_secs(2);
    const QUIET: ReplyCounts = ReplyCounts { pushed: 0, taken: 0 };

    fn life() -> (Instant, StreamLiveness) {
        let now = Instant::now();
        (now, StreamLiveness::new(now, 1_000, HOUR, DRAIN, LeaseStatus::always()))
    }

    /// The actions that come due within this many milliseconds, with their times.
    fn over(
        began: Instant,
        life: &mut StreamLiveness,
        from: u64,
        until: u64,
        mut traffic: impl FnMut(&mut StreamLiveness, u64) -> (ReplyCounts, StreamReadState),
    ) -> Vec<(u64, LivenessAction)> {
        let mut all = Vec::new();
        for ms in from..until {
            let (traffic, hearing) = traffic(life, ms);
            while let Some(due) = life.look(began + Duration::from_millis(ms), traffic, hearing) {
                all.push((ms, due));
            }
        }
        all
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_client_is_found_out_between_three_and_four_intervals_after_its_last_frame() {
        for last in [0, 1, 399, 400, 401, 1_000] {
            let (began, mut life) = life();
            let due = over(began, &mut life, 0, 6_000, |life, ms| {
                if ms == last {
                    life.heard();
                }
                (ReplyCounts { pushed: ms, taken: ms }, StreamReadState::Listens)
            });
            let (at, _) =
                due.iter().find(|(_, due)| *due == LivenessAction::Silent).expect("found out");
            assert!((last + 3_000..=last + 4_000).contains(at), "{last}: {at}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_speaks_now_and_then_stays_and_so_does_one_that_is_not_listened_to() {
        let (began, mut one) = life();
        let due = over(began, &mut one, 0, 60_000, |life, ms| {
            if ms % 2_900 == 0 {
                life.heard();
            }
            (ReplyCounts { pushed: ms, taken: ms }, StreamReadState::Listens)
        });
        assert_eq!(due, []);
        let (began, mut one) = life();
        let busy = |_: &mut StreamLiveness, ms| {
            (ReplyCounts { pushed: ms, taken: ms }, StreamReadState::Deaf)
        };
        assert_eq!(over(began, &mut one, 0, 60_000, busy), []);
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_reads_slowly_stays_and_one_that_reads_nothing_does_not() {
        let (began, mut slow) = life();
        let reads = |_: &mut StreamLiveness, ms| {
            (ReplyCounts { pushed: 9, taken: ms / 2_500 }, StreamReadState::Full)
        };
        assert_eq!(over(began, &mut slow, 0, 60_000, reads), []);
        let (began, mut stuck) = life();
        let stands = |_: &mut StreamLiveness, _| {
            (ReplyCounts { pushed: 9, taken: 3 }, StreamReadState::Full)
        };
        let due = over(began, &mut stuck, 0, 6_000, stands);
        assert_eq!(due.first().map(|(_, due)| *due), Some(LivenessAction::Silent));
    }

    #[tokio::test(start_paused = true)]
    async fn something_is_said_in_every_interval() {
        let (began, mut life) = life();
        let (mut said, mut pushed) = (vec![0], 0);
        for ms in 0..20_000 {
            life.heard();
            if ms % 1_700 == 0 {
                pushed += 1; // a delivery
                said.push(ms);
            }
            let traffic = ReplyCounts { pushed, taken: pushed };
            if let Some(due) =
                life.look(began + Duration::from_millis(ms), traffic, StreamReadState::Listens)
            {
                assert_eq!(due, LivenessAction::Say);
                pushed += 1;
                said.push(ms);
            }
        }
        assert!(said.windows(2).all(|two| two[1] - two[0] <= 1_000), "{said:?}");
        assert!(said.len() < 60, "and not all the time");
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_heartbeat_nothing_is_said_and_the_end_comes_all_the_same() {
        let began = Instant::now();
        let age = Duration::from_secs(10);
        let mut life = StreamLiveness::new(began, 0, age, DRAIN, LeaseStatus::always());
        let listens = |_: &mut StreamLiveness, _| (QUIET, StreamReadState::Listens);
        let due = over(began, &mut life, 0, 60_000, listens);
        assert_eq!(
            due,
            [
                (10_000, LivenessAction::Go(began + Duration::from_secs(12))),
                (12_000, LivenessAction::Leave)
            ]
        );
        assert_eq!(life.next(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_is_sent_away_while_claims_are_provisional() {
        let (began, age) = (Instant::now(), Duration::from_secs(10));
        let (setter, lease_status) = LeaseStatus::new();
        let mut life = StreamLiveness::new(began, 0, age, DRAIN, lease_status);
        setter.set(false);
        let listens = |_: &mut StreamLiveness, _| (QUIET, StreamReadState::Listens);
        assert_eq!(over(began, &mut life, 0, 25_500, listens), []);
        setter.set(true);
        let due = over(began, &mut life, 25_500, 60_000, listens);
        let go = LivenessAction::Go(began + Duration::from_secs(28));
        assert_eq!(due, [(26_000, go), (28_000, LivenessAction::Leave)]);
    }

    #[test]
    fn an_interval_below_a_second_is_refused() {
        assert!([0, 1_000, u32::MAX].into_iter().all(|ms| check_heartbeat(ms).is_ok()));
        assert!([1, 999].into_iter().all(|ms| check_heartbeat(ms).is_err()));
    }
}

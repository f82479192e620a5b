//! A token bucket that holds one second's tokens and may go into debt. While any token is left, a batch of any size passes; the
//! next one waits until the debt is repaid. So no batch is too large for its rate, and the mean rate is kept. The caller passes in
//! the time, in milliseconds of any clock. If the clock goes back, time stands still. Pure.

/// Shares are counted in millionths.
const WHOLE: i128 = 1_000_000;
/// One token in the unit of a bucket's level, in which no share of a rate is rounded.
const TOKEN: i128 = 1_000 * WHOLE;

#[derive(Clone, Copy, Debug)]
struct Bucket {
    per_ms: i128,
    /// Below 0: debt.
    level: i128,
    at_ms: u64,
}

impl Bucket {
    fn level_at(&self, now_ms: u64) -> i128 {
        let passed = i128::from(now_ms.saturating_sub(self.at_ms));
        self.level.saturating_add(passed.saturating_mul(self.per_ms)).min(self.per_ms * 1_000)
    }

    fn wait_ms(&self, now_ms: u64) -> Option<u64> {
        let missing = (1 - self.level_at(now_ms)).max(0);
        let wait = (missing + self.per_ms - 1).checked_div(self.per_ms)?;
        Some(u64::try_from(wait).unwrap_or(u64::MAX))
    }

    fn add(&mut self, tokens: i128, now_ms: u64) {
        self.level = self.level_at(now_ms).saturating_add(tokens * TOKEN);
        self.at_ms = self.at_ms.max(now_ms);
    }
}

/// Messages and payload bytes per second. None: there is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rates {
    pub messages: Option<u64>,
    pub bytes: Option<u64>,
}

impl Rates {
    fn both(self) -> [Option<u64>; 2] {
        [self.messages, self.bytes]
    }
}

/// A bucket for messages and one for bytes, which fill at one share of their rates.
#[derive(Clone, Copy, Debug)]
pub(super) struct Throttle {
    rates: Rates,
    share: i128,
    buckets: [Option<Bucket>; 2],
}

impl Default for Throttle {
    fn default() -> Self {
        Self { rates: Rates::default(), share: WHOLE, buckets: [None; 2] }
    }
}

impl Throttle {
    /// These rates apply from now on. The bucket of a rate that changed is full again.
    pub(super) fn set(&mut self, rates: Rates, now_ms: u64) {
        let changes = self.rates.both().into_iter().zip(rates.both());
        for (bucket, (old, new)) in self.buckets.iter_mut().zip(changes) {
            if old != new {
                let per_ms = new.map(|per_s| i128::from(per_s) * self.share);
                *bucket =
                    per_ms.map(|per_ms| Bucket { per_ms, level: per_ms * 1_000, at_ms: now_ms });
            }
        }
        self.rates = rates;
    }

    /// This fraction of the rates applies from now on. Debt stays.
    pub(super) fn set_share(&mut self, share: f64, now_ms: u64) {
        self.share = ((share * WHOLE as f64) as i128).clamp(1, WHOLE);
        for (bucket, per_s) in self.buckets.iter_mut().zip(self.rates.both()) {
            if let (Some(bucket), Some(per_s)) = (bucket, per_s) {
                bucket.add(0, now_ms);
                bucket.per_ms = i128::from(per_s) * self.share;
            }
        }
    }

    pub(super) fn share(&self) -> f64 {
        self.share as f64 / WHOLE as f64
    }

    /// The larger of the fractions of the whole rates that these messages and bytes per second are.
    pub(super) fn fraction(&self, per_s: [f64; 2]) -> f64 {
        let pairs = self.rates.both().into_iter().zip(per_s);
        pairs.filter_map(|(rate, used)| Some(used / rate?.max(1) as f64)).fold(0.0, f64::max)
    }

    /// Milliseconds until the next batch may pass; 0: now; none: never.
    pub(super) fn wait_ms(&self, now_ms: u64) -> Option<u64> {
        let mut waits = self.buckets.iter().flatten().map(|bucket| bucket.wait_ms(now_ms));
        waits.try_fold(0u64, |longest, wait| Some(longest.max(wait?)))
    }

    /// Takes the tokens for messages and bytes that were let through.
    pub(super) fn take(&mut self, (messages, bytes): (u64, u64), now_ms: u64) {
        self.add([-i128::from(messages), -i128::from(bytes)], now_ms);
    }

    pub(super) fn give_back(&mut self, (messages, bytes): (u64, u64), now_ms: u64) {
        self.add([messages.into(), bytes.into()], now_ms);
    }

    fn add(&mut self, tokens: [i128; 2], now_ms: u64) {
        for (bucket, tokens) in self.buckets.iter_mut().zip(tokens) {
            if let Some(bucket) = bucket {
                bucket.add(tokens, now_ms);
            }
        }
    }

    pub(super) fn is_full(&self, now_ms: u64) -> bool {
        self.buckets.iter().flatten().all(|bucket| bucket.level_at(now_ms) == bucket.per_ms * 1_000)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn throttle(per_s: u64, share: f64) -> Throttle {
        let mut throttle = Throttle::default();
        throttle.set_share(share, 0);
        throttle.set(Rates { messages: Some(per_s), bytes: None }, 0);
        throttle
    }

    #[test]
    fn a_second_passes_at_once_and_then_as_much_as_time_brings() {
        let mut bucket = throttle(10, 1.0);
        for _ in 0..10 {
            assert_eq!(bucket.wait_ms(0), Some(0));
            bucket.take((1, 0), 0);
        }
        assert_eq!(bucket.wait_ms(0), Some(1), "a part of a message is enough to begin one");
        bucket.take((1, 0), 1);
        assert_eq!(bucket.wait_ms(1), Some(100), "and the rest of it is paid back first");
        assert_eq!(bucket.wait_ms(60_000), Some(0));
        bucket.take((10, 0), 60_000);
        assert_ne!(bucket.wait_ms(60_000), Some(0), "no more than a second is saved up");
    }

    #[test]
    fn a_large_batch_passes_and_is_paid_back_also_when_the_share_changes() {
        let mut bucket = throttle(100, 0.25);
        bucket.take((250, 0), 0);
        assert_eq!(bucket.wait_ms(0), Some(9_001));
        bucket.set_share(1.0, 1_000);
        assert_eq!((bucket.wait_ms(1_000), bucket.wait_ms(3_001)), (Some(2_001), Some(0)));
    }

    #[test]
    fn nothing_goes_at_zero_and_a_share_below_one_is_not_rounded_to_it() {
        assert_eq!(throttle(0, 0.5).wait_ms(u64::MAX), None);
        let mut little = throttle(1, 0.01);
        assert_eq!(little.wait_ms(0), Some(0));
        little.take((1, 0), 0);
        assert_eq!(little.wait_ms(0), Some(99_001));
        // The largest values that a policy may have.
        let mut most = throttle(1 << 60, 1.0);
        most.take((u64::MAX, 0), 0);
        assert!(most.wait_ms(u64::MAX).is_some());
    }

    #[test]
    fn a_pair_waits_for_the_slower_one_and_a_changed_rate_begins_anew() {
        let (rates, mut pair) =
            (Rates { messages: Some(10), bytes: Some(1_000) }, Throttle::default());
        pair.set(rates, 0);
        pair.take((1, 3_000), 0);
        pair.set(rates, 0);
        assert_eq!(pair.wait_ms(0), Some(2_001));
        assert!(!pair.is_full(2_001) && pair.is_full(3_000));
        pair.set(Rates { bytes: Some(0), ..rates }, 0);
        assert_eq!(pair.wait_ms(0), None);
        pair.set(rates, 0);
        assert_eq!(pair.wait_ms(0), Some(0));
    }

    proptest! {
        #[test]
        fn no_stretch_of_time_sees_more_than_its_rate_a_burst_and_one_batch(
            per_s in 1u64..2_000,
            steps in prop::collection::vec((0u64..700, 1u64..3_000, 0.1..=0.5), 1..100),
        ) {
            let mut bucket = throttle(2 * per_s, 0.5);
            let (mut now, mut passed) = (0, Vec::new());
            for (step, batch, share) in steps {
                bucket.set_share(share, now);
                now += step;
                now += bucket.wait_ms(now).expect("the rate is not 0");
                prop_assert_eq!(bucket.wait_ms(now), Some(0), "it passes when it said so");
                bucket.take((batch, 0), now);
                passed.push((now, batch));
            }
            for (at, (from, _)) in passed.iter().enumerate() {
                let mut all = 0;
                for (until, batch) in &passed[at..] {
                    let ms = until - from + 1_000;
                    // All but the last one that is looked at.
                    prop_assert!(all * 1_000 <= ms * per_s, "{} in {} ms", all, ms);
                    all += batch;
                }
            }
        }
    }
}

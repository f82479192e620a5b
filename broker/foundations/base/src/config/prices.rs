//! The CPU prices of brokers and bookies, which the load balancer and `geminga size` share. Pure.
//!
//! A batch that finds a node idle wakes its threads, and on a bookie takes a sync of its own. That costs far more than the batch
//! itself. On a busy node many batches share one wake-up, so a node's CPU is not proportional to its traffic.
//! `cargo measure sizing` fits the prices, and prints them in the form that they have here.

/// The traffic of one second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TrafficPerSecond {
    /// Published batches.
    pub batches_in: f64,
    /// Delivered batches, of all subscriptions together.
    pub batches_out: f64,
    /// Messages that are published, plus those that are delivered.
    pub messages: f64,
    /// Published bytes.
    pub bytes_in: f64,
    /// Delivered bytes.
    pub bytes_out: f64,
}

impl TrafficPerSecond {
    /// Publishing this much, and delivering all of it to each of `fan_out` subscriptions.
    #[must_use]
    pub fn new(messages: f64, batches: f64, bytes: f64, fan_out: f64) -> Self {
        Self {
            batches_in: batches,
            batches_out: batches * fan_out,
            messages: messages * (1.0 + fan_out),
            bytes_in: bytes,
            bytes_out: bytes * fan_out,
        }
    }

    /// A multiple or a part of this work.
    #[must_use]
    pub fn times(self, factor: f64) -> Self {
        Self {
            batches_in: self.batches_in * factor,
            batches_out: self.batches_out * factor,
            messages: self.messages * factor,
            bytes_in: self.bytes_in * factor,
            bytes_out: self.bytes_out * factor,
        }
    }
}

/// The microseconds of CPU that a node spends on each unit of work. A bookie's work is that of the messages which it stores a copy
/// of; their deliveries reach it as acks.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CpuPrices {
    /// The wake-ups a second that a node tends to, for publishes and again for deliveries. At this many batches a second, two
    /// batches share a wake-up.
    pub wakeups_max: f64,
    /// For a wake-up by published batches.
    pub wakeup_in_us: f64,
    /// For a wake-up by deliveries.
    pub wakeup_out_us: f64,
    /// For a published batch, whatever its size.
    pub batch_in_us: f64,
    /// For a delivered batch.
    pub batch_out_us: f64,
    /// For a message that is published or delivered.
    pub message_us: f64,
    /// For a published KiB.
    pub kib_in_us: f64,
    /// For a delivered KiB.
    pub kib_out_us: f64,
}

impl CpuPrices {
    /// A broker that writes three copies, without TLS.
    pub const BROKER: Self = Self {
        wakeups_max: 500.0,
        wakeup_in_us: 555.39,
        wakeup_out_us: 144.98,
        batch_in_us: 27.74,
        batch_out_us: 30.16,
        message_us: 0.4,
        kib_in_us: 1.12,
        kib_out_us: 0.47,
    };

    /// A bookie without TLS.
    pub const BOOKIE: Self = Self {
        wakeups_max: 250.0,
        wakeup_in_us: 529.91,
        wakeup_out_us: 0.0,
        batch_in_us: 3.89,
        batch_out_us: 1.75,
        message_us: 0.13,
        kib_in_us: 0.29,
        kib_out_us: 0.07,
    };

    /// The cores that one node keeps busy with this work.
    #[must_use]
    pub fn cores(&self, work: TrafficPerSecond) -> f64 {
        let wakeups = |batches: f64| batches / (1.0 + batches / self.wakeups_max);
        let micros = wakeups(work.batches_in) * self.wakeup_in_us
            + wakeups(work.batches_out) * self.wakeup_out_us;
        micros / 1e6 + self.marginal_cores(work)
    }

    /// The cores that this work adds to a node that is busy already. Unlike [`Self::cores`], they add up over segments.
    #[must_use]
    pub fn marginal_cores(&self, work: TrafficPerSecond) -> f64 {
        let micros = work.batches_in * self.batch_in_us
            + work.batches_out * self.batch_out_us
            + work.messages * self.message_us
            + work.bytes_in / 1024.0 * self.kib_in_us
            + work.bytes_out / 1024.0 * self.kib_out_us;
        micros / 1e6
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_price_is_paid_for_its_own_unit() {
        let prices = CpuPrices {
            wakeups_max: 100.0,
            wakeup_in_us: 1e6,
            wakeup_out_us: 2e6,
            batch_in_us: 3e6,
            batch_out_us: 4e6,
            message_us: 5e6,
            kib_in_us: 6e6,
            kib_out_us: 7e6,
        };
        let work = TrafficPerSecond::new(1_000.0, 100.0, 10_240.0, 3.0);
        let marginal = 3.0 * 100.0 + 4.0 * 300.0 + 5.0 * 4_000.0 + 6.0 * 10.0 + 7.0 * 30.0;
        assert_eq!(prices.marginal_cores(work), marginal);
        assert_eq!(prices.cores(work), 50.0 + 2.0 * 75.0 + marginal);
    }

    /// A fit may find a zero, which would make any amount of that work free.
    #[test]
    fn no_published_batch_or_byte_is_free() {
        for prices in [CpuPrices::BROKER, CpuPrices::BOOKIE] {
            assert!(prices.batch_in_us > 0.0 && prices.kib_in_us > 0.0, "{prices:?}");
        }
    }

    proptest! {
        #[test]
        fn more_work_costs_more_in_all_and_less_for_each_batch(
            batches in 1.0..1e6_f64,
            bytes in 1.0..1e10_f64,
            fan_out in 0.0..100.0_f64,
            factor in 1.1..100.0_f64,
        ) {
            let work = TrafficPerSecond::new(batches * 8.0, batches, bytes, fan_out);
            for prices in [CpuPrices::BROKER, CpuPrices::BOOKIE] {
                let (less, more) = (prices.cores(work), prices.cores(work.times(factor)));
                prop_assert!(less < more && more < less * factor, "{} and {}", less, more);
            }
        }
    }
}

//! What the core alone takes by the clock, beside a control of the same run.

#![allow(clippy::disallowed_methods, reason = "real time is what is measured")]

use std::time::Instant;

use super::*;

/// Consumers and parked messages; the first case is the control.
const CASES: [(u64, u64); 4] = [(10, 0), (1_000, 0), (10_000, 0), (10, 400_000)];
/// Rounds are short and many, and cases take turns: so the median is of a round that no other process interrupted.
const ROUNDS: usize = 201;

/// Prints the median time of the work in each crowd, which does it so often in a round.
fn compare(what: &str, crowds: &mut [Crowd], often: u32, work: impl Fn(&mut Crowd)) {
    let mut micros: Vec<Vec<f64>> = vec![Vec::new(); crowds.len()];
    for _ in 0..ROUNDS {
        for (crowd, micros) in crowds.iter_mut().zip(&mut micros) {
            let began = Instant::now();
            (0..often).for_each(|_| work(crowd));
            micros.push(began.elapsed().as_secs_f64() * 1e6 / f64::from(often));
        }
    }
    micros.iter_mut().for_each(|micros| micros.sort_by(f64::total_cmp));
    eprintln!("{:?}, {what}", crowds[0].core.kind());
    for ((consumers, parked), of_case) in CASES.iter().zip(&micros) {
        let median = of_case[ROUNDS / 2];
        let ratio = median / micros[0][ROUNDS / 2];
        eprintln!("{consumers:>8} consumers {parked:>7} parked {median:>9.2} µs {ratio:>6.2}x");
    }
}

#[test]
#[ignore = "a measurement: cargo test --release -p geminga-dispatcher times -- --ignored --nocapture"]
fn a_message_and_a_join_beside_ten_consumers_with_none_parked() {
    let crowds = |kind, cases: usize| -> Vec<Crowd> {
        CASES[..cases].iter().map(|case| Crowd::new(kind, case.0, case.1)).collect()
    };
    for kind in SHARED {
        let mut crowds = crowds(kind, CASES.len());
        compare("a message, consumers idle", &mut crowds, 100, Crowd::one_message);
        for (crowd, (consumers, _)) in crowds.iter_mut().zip(CASES) {
            crowd.publish(consumers);
        }
        compare("a message, as many under way as consumers", &mut crowds, 100, Crowd::one_message);
    }
    for kind in [Kind::Shared, Kind::Failover, Kind::KeyShared] {
        let work = |crowd: &mut Crowd| comes_and_goes(crowd, "another");
        compare("two joins, a leave and a loss", &mut crowds(kind, 3), 1, work);
    }
}

//! Repeats a measurement `ROUNDS` times, and reports the median of each value.

use std::time::Duration;

use crate::number;

/// The results of one round, by name and unit.
#[derive(Default)]
pub(crate) struct Statistics(Vec<(String, f64)>);

impl Statistics {
    pub(crate) fn add(&mut self, name: &str, value: f64) {
        self.0.push((name.to_owned(), value));
    }

    /// Adds p50 and p99 by nearest rank: of fewer than 100 times, p99 is the longest.
    pub(crate) fn spread(&mut self, name: &str, times: impl IntoIterator<Item = Duration>) {
        let mut times: Vec<Duration> = times.into_iter().collect();
        times.sort();
        for percent in [50, 99] {
            let time = times[(times.len() * percent).div_ceil(100) - 1];
            self.add(&format!("{name}, p{percent}, ms"), time.as_secs_f64() * 1e3);
        }
    }
}

/// Every round adds the same values in the same order.
pub(crate) async fn rounds(title: &str, round: impl AsyncFn(&mut Statistics)) {
    let mut all = Vec::new();
    for _ in 0..number("ROUNDS", 3) {
        let mut statistics = Statistics::default();
        Box::pin(round(&mut statistics)).await;
        all.push(statistics.0);
    }
    println!("\n{title}: median [each round]");
    for (row, (name, _)) in all.first().expect("ROUNDS is at least 1").iter().enumerate() {
        let each: Vec<f64> = all.iter().map(|statistics| statistics[row].1).collect();
        let mut sorted = each.clone();
        sorted.sort_by(f64::total_cmp);
        let median = sorted[(sorted.len() - 1) / 2].midpoint(sorted[sorted.len() / 2]);
        println!("  {name}: {median:.1} {each:.1?}");
    }
}

//! A standalone with two tenants under a memory cap, and the report of each phase of a run.

use std::{fs, net::SocketAddr, time::Duration};

use tokio::time::Instant;

use super::{
    neighbour::Neighbour,
    tenant::{Endpoints, Tenant},
};
use crate::{
    harness::{MemoryCap, Standalone, free_port, within},
    number,
};

const START_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct CappedServer {
    standalone: Standalone,
    /// After `standalone`, which must be dropped first.
    cap: MemoryCap,
    pub(super) noisy: Tenant,
    pub(super) quiet: Tenant,
    pub(super) neighbour: Neighbour,
}

fn limit_bytes() -> u64 {
    number("LIMIT_MIB", 512) << 20
}

impl CappedServer {
    pub(super) async fn start() -> Self {
        let [amqp, remoting] = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], free_port())));
        let listen = format!("--amqp-listen={amqp}");
        let rocketmq = format!("--rocketmq-listen={remoting}");
        let limit = format!("--memory-limit-bytes={}", limit_bytes());
        let cap; // so that a panic drops it last
        let standalone =
            Standalone::spawn(&["--bookies=1", "--auth=on", &listen, &rocketmq, &limit]);
        cap = MemoryCap::on(&standalone.process, limit_bytes());
        println!("{} MiB, enforced by {cap}", limit_bytes() >> 20);
        until_ready(&standalone, &cap).await;
        let token = fs::read_to_string(standalone.data().join("admin-token")).expect("written");
        let url = format!("http://{}", standalone.address);
        let endpoints = Endpoints { url, amqp, remoting, admin_token: token.trim().to_owned() };
        let [noisy, quiet] = ["noisy/p", "quiet/p"].map(|name| Tenant::create(&endpoints, name));
        let neighbour = Neighbour::new(&quiet).await;
        Self { standalone, cap, noisy, quiet, neighbour }
    }

    /// Awaits `work`, and prints what the server has used and the second tenant has seen meanwhile.
    pub(super) async fn phase<T>(&self, name: &str, work: impl Future<Output = T>) -> T {
        let (begun, cpu_before) = (Instant::now(), self.standalone.process.cpu_seconds());
        let (done, latencies) = while_alive(&self.cap, self.neighbour.during(Box::pin(work))).await;
        println!(
            "{name}: {:.1} s, {:.1} CPU-s, at most {} MiB of RssAnon",
            begun.elapsed().as_secs_f64(),
            self.standalone.process.cpu_seconds() - cpu_before,
            self.cap.take_peak_bytes() >> 20
        );
        self.neighbour.report(latencies);
        done
    }

    pub(super) fn kill(&mut self) {
        assert!(!self.standalone.process.has_ended(), "the server has ended by itself");
        self.standalone.process.kill();
    }

    pub(super) async fn restart(&mut self) {
        let begun = Instant::now();
        self.standalone.spawn_again();
        self.cap = MemoryCap::on(&self.standalone.process, limit_bytes());
        until_ready(&self.standalone, &self.cap).await;
        println!("kill -9: ready again in {:.1} s", begun.elapsed().as_secs_f64());
    }
}

/// A client may notice the server's end first.
impl Drop for CappedServer {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("failed with at most {} MiB of RssAnon", self.cap.take_peak_bytes() >> 20);
        }
    }
}

async fn until_ready(standalone: &Standalone, cap: &MemoryCap) {
    let check = async || standalone.is_ready().await.then_some(()).ok_or("it is ready".to_owned());
    while_alive(cap, within(START_TIMEOUT, Duration::from_millis(20), check)).await;
}

async fn while_alive<T>(cap: &MemoryCap, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        () = cap.process_ended() => panic!("the server was killed by {cap}, or has crashed"),
        done = work => done,
    }
}

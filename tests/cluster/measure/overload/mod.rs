//! One tenant overloads a standalone under a memory cap, while a second tenant measures its latency: `cargo measure overload`.
//!
//! ```text
//! alone ─► under the load ─► retries are scheduled ─► kill -9, restart ─► the retries arrive ─► everything is read back
//! ```
//! It fails if the server ends by itself, the second tenant is refused, a retry is not on time, or an acknowledged message is missing.

mod acknowledged;
#[allow(dead_code, reason = "the broker's tests use the rest")]
#[path = "../../../../broker/tests/grpc/amqp/client.rs"]
mod amqp;
mod cluster;
mod floods;
mod neighbour;
#[allow(dead_code, reason = "the broker's tests use the rest")]
#[path = "../../../../broker/tests/grpc/remoting/client.rs"]
mod remoting;
mod retries;
mod server;
mod stored;
mod tenant;

use std::{env, time::Duration};

use tokio::{task::JoinSet, time::sleep};

use self::{
    acknowledged::Acknowledged,
    retries::{Retries, Timing},
    server::CappedServer,
    tenant::Tenant,
};

/// The queue of a load that has only one.
const QUEUE: &str = "work";
const ALONE: Duration = Duration::from_secs(5);

/// The state of a load. Its clients run until the server is killed.
struct Load {
    tenant: Tenant,
    scale: f64,
    acknowledged: Acknowledged,
    clients: JoinSet<()>,
}

impl Load {
    fn scaled(&self, at_1x: usize) -> usize {
        (at_1x as f64 * self.scale).ceil() as usize
    }
}

/// The state that a load leaves behind.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leaves {
    /// Messages in [`QUEUE`], and clients that use up their tenant's share.
    Flood,
    Backlog,
    Queues,
    DelayedMessages,
}

macro_rules! loads {
    ($($module:ident::$name:ident leaves $leaves:ident;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $name() {
            for scale in env::var("SCALES").as_deref().unwrap_or("1,10").split(',') {
                println!("\n{} at {scale}x", stringify!($name));
                let scale = scale.parse().expect("SCALES lists numbers, as in 0.1,1");
                Box::pin(run(scale, $module::$name, Leaves::$leaves)).await;
            }
        }
    )*};
}

loads! {
    floods::throttled_publishers leaves Flood;
    floods::stalled_consumers leaves Flood;
    floods::unread_answers leaves Flood;
    floods::remoting_clients leaves Flood;
    floods::leaked_objects leaves Flood;
    floods::large_messages leaves Flood;
    floods::all_at_once leaves Flood;
    stored::delayed_messages leaves DelayedMessages;
    stored::idle_queues leaves Queues;
    stored::backlog leaves Backlog;
}

async fn run(scale: f64, apply: impl AsyncFnOnce(&mut Load), leaves: Leaves) {
    geminga_runtime::limits::raise();
    let mut server = CappedServer::start().await;
    let (noisy, acknowledged) = (server.noisy.clone(), Acknowledged::default());
    let (tenant, clients) = (noisy.clone(), JoinSet::new());
    let mut load = Load { tenant, scale, acknowledged: acknowledged.clone(), clients };
    // A flooding tenant's own publishes may have to wait.
    let mut retries = Retries::new(if leaves == Leaves::Flood { &server.quiet } else { &noisy });
    let has_delayed = leaves == Leaves::DelayedMessages;

    retries.add_queues().await;
    server.phase("alone", sleep(ALONE)).await;
    let loading = async {
        apply(&mut load).await;
        retries.add_queues().await;
        retries.schedule().await;
        if has_delayed {
            stored::schedule_delayed(&noisy).await;
        }
    };
    server.phase("under the load", loading).await;
    server.kill();
    load.clients.shutdown().await;
    server.restart().await;

    let timing = Timing::from_now();
    let delayed = async {
        if has_delayed { stored::receive_delayed(&noisy, timing).await } else { Vec::new() }
    };
    let waiting = async { tokio::join!(retries.receive(timing), delayed) };
    let (retried, delayed) = server.phase("after the restart", waiting).await;
    let are_on_time =
        [retries::report("retries", retried), retries::report("delayed messages", delayed)];

    server.neighbour.read_back().await;
    let reading = async {
        match leaves {
            Leaves::Flood | Leaves::Backlog => acknowledged.drain(&noisy, QUEUE).await,
            Leaves::Queues => stored::read_queues(&noisy, &acknowledged).await,
            Leaves::DelayedMessages => stored::read_delayed(&noisy, &acknowledged).await,
        }
    };
    let count = acknowledged.missing();
    assert!(count > 0, "nothing was acknowledged");
    server.phase("reading back", reading).await;
    assert_eq!(acknowledged.missing(), 0, "acknowledged messages are missing");
    println!("all {count} acknowledged messages are there");
    assert_eq!(are_on_time, [true; 2], "a retry or a delayed message was late");
}

//! One address for several servers, as a plain TCP load balancer gives it.

#![allow(dead_code, reason = "each test target uses a part of the harness")]

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
};

use geminga_runtime::watch;
use tokio::{
    io::copy,
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

/// Gives connections to its targets in turn, and passes by one that is down.
#[derive(Debug)]
pub struct Balancer {
    address: String,
    targets: Arc<Mutex<VecDeque<String>>>,
    loses_answers: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Balancer {
    /// Starts without targets, because they need its address first.
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let targets = Arc::new(Mutex::new(VecDeque::new()));
        let in_turn = Arc::clone(&targets);
        let (loses_answers, losing) = watch::channel(false);
        let task = tokio::spawn(async move {
            while let Ok((inbound, _)) = listener.accept().await {
                let mut in_turn = in_turn.lock().expect("nobody panics with it");
                let first = in_turn.pop_front();
                in_turn.extend(first);
                tokio::spawn(forward(inbound, in_turn.clone(), losing.clone()));
            }
        });
        Self { address, targets, loses_answers, task }
    }

    pub fn add(&self, target: &str) {
        self.targets.lock().expect("nobody panics with it").push_back(target.to_owned());
    }

    /// Open connections stay with their targets.
    pub fn replace(&self, targets: Vec<String>) {
        *self.targets.lock().expect("nobody panics with it") = targets.into();
    }

    /// While it is on, requests pass and answers do not. The connections that have lost some are closed afterwards.
    pub fn lose_answers(&self, on: bool) {
        self.loses_answers.send_replace(on);
    }

    /// `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn forward(
    mut inbound: TcpStream,
    targets: VecDeque<String>,
    mut losing: watch::Receiver<bool>,
) {
    for target in targets {
        if let Ok(mut outbound) = TcpStream::connect(&target).await {
            let _ = (inbound.set_nodelay(true), outbound.set_nodelay(true));
            let (mut requests, mut to_client) = inbound.split();
            let (mut answers, mut to_server) = outbound.split();
            let back = async {
                tokio::select! {
                    _ = copy(&mut answers, &mut to_client) => return,
                    _ = losing.wait_for(|losing| *losing) => {}
                }
                let _or_dropped = losing.wait_for(|losing| !losing).await;
            };
            tokio::select! {
                _ = copy(&mut requests, &mut to_server) => {}
                () = back => {}
            }
            return;
        }
    }
}

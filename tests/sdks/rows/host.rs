//! The network in front of a scripted server: a TCP proxy that can freeze, refuse, or lead somewhere else.

use geminga_runtime::watch;
use geminga_scripted::soon;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// It runs until the row ends.
pub(super) struct Host {
    pub(super) address: String,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// The target of new connections. Without one they are closed at once.
    target: Option<String>,
    is_frozen: bool,
    accepted: usize,
    open: usize,
}

impl Host {
    /// A host that closes every connection.
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let state = watch::Sender::new(State::default());
        let shared = state.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                shared
                    .send_modify(|now| (now.accepted, now.open) = (now.accepted + 1, now.open + 1));
                let (state, target) = (shared.clone(), shared.borrow().target.clone());
                tokio::spawn(async move {
                    if let Some(target) = target {
                        let _ended = forward(client, &target, state.subscribe()).await;
                    }
                    state.send_modify(|now| now.open -= 1);
                });
            }
        });
        Self { address, state }
    }

    pub(super) async fn before(target: &str) -> Self {
        let host = Self::start().await;
        host.lead_to(target);
        host
    }

    /// Existing connections keep their target, as behind a load balancer.
    pub(super) fn lead_to(&self, target: &str) {
        self.state.send_modify(|now| now.target = Some(target.to_owned()));
    }

    /// A frozen host accepts connections and holds back all bytes.
    pub(super) fn set_frozen(&self, is_frozen: bool) {
        self.state.send_modify(|now| now.is_frozen = is_frozen);
    }

    /// The connections so far.
    pub(super) fn accepted(&self) -> usize {
        self.state.borrow().accepted
    }

    pub(super) async fn has_accepted(&self, connections: usize) {
        let mut state = self.state.subscribe();
        soon(state.wait_for(|now| now.accepted >= connections)).await.expect("the host lives");
    }

    pub(super) async fn has_no_connection(&self) {
        let mut state = self.state.subscribe();
        soon(state.wait_for(|now| now.open == 0)).await.expect("the host lives");
    }
}

/// Passes bytes on until either side closes.
async fn forward(
    mut client: TcpStream,
    target: &str,
    mut state: watch::Receiver<State>,
) -> std::io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut up, mut down) = (Vec::new(), Vec::new());
    loop {
        let has_ended = tokio::select! {
            read = client.read_buf(&mut up) => read? == 0,
            read = server.read_buf(&mut down) => read? == 0,
            changed = state.changed() => changed.is_err(),
        };
        if has_ended {
            return Ok(());
        }
        let is_frozen = state.borrow().is_frozen;
        if !is_frozen {
            server.write_all(&std::mem::take(&mut up)).await?;
            client.write_all(&std::mem::take(&mut down)).await?;
        }
    }
}

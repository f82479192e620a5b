//! A userspace TCP proxy: a network path that a test can delay, cut, refuse and restore.

use std::{io, sync::Arc, time::Duration};

use geminga_runtime::watch;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::mpsc,
    task::JoinHandle,
    time::{Instant, sleep_until},
};

const CHUNK_BYTES_MAX: usize = 256 << 10;
/// The chunks on their way in one direction of a delayed connection.
const CHUNKS_MAX: usize = 1_024;

/// The behaviour of the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Pass,
    /// Nothing goes through, and nothing is refused: a partition.
    Silent,
    /// Every connection is closed at once.
    Refusing,
}

/// One path to one address.
#[derive(Debug)]
pub struct Proxy {
    address: String,
    mode: Arc<watch::Sender<Mode>>,
    task: JoinHandle<()>,
}

impl Proxy {
    /// A path to `target` that passes everything.
    pub async fn start(target: String) -> Self {
        Self::delayed(target, Duration::ZERO).await
    }

    /// As [`Self::start`], and each direction adds half of this time. TCP's own handshake is not delayed.
    pub async fn delayed(target: String, round_trip: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let mode = Arc::new(watch::Sender::new(Mode::Pass));
        let modes = Arc::clone(&mode);
        let task = tokio::spawn(async move {
            while let Ok((inbound, _)) = listener.accept().await {
                tokio::spawn(forward(inbound, target.clone(), round_trip / 2, modes.subscribe()));
            }
        });
        Self { address, mode, task }
    }

    /// `host:port` of this end.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// From now on nothing passes in either direction, and neither end is notified.
    pub fn cut(&self) {
        self.mode.send_replace(Mode::Silent);
    }

    /// From now on every connection is closed, as by a server that fails.
    pub fn refuse(&self) {
        self.mode.send_replace(Mode::Refusing);
    }

    /// New connections pass again; those that were silent are closed.
    pub fn mend(&self) {
        self.mode.send_replace(Mode::Pass);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Passes bytes until the path is cut; then holds both ends, silent, until it is mended.
async fn forward(
    mut inbound: TcpStream,
    target: String,
    delay: Duration,
    mut mode: watch::Receiver<Mode>,
) {
    if *mode.borrow_and_update() == Mode::Pass {
        let Ok(mut outbound) = TcpStream::connect(&target).await else { return };
        let _ = (inbound.set_nodelay(true), outbound.set_nodelay(true));
        tokio::select! {
            _ = pass(&mut inbound, &mut outbound, delay) => return,
            _ = mode.wait_for(|mode| *mode != Mode::Pass) => {}
        }
        let _held_till_the_path_is_mended = mode.wait_for(|mode| *mode != Mode::Silent).await;
        return;
    }
    let _held_till_the_path_is_mended = mode.wait_for(|mode| *mode != Mode::Silent).await;
}

async fn pass(one: &mut TcpStream, other: &mut TcpStream, delay: Duration) -> io::Result<()> {
    if delay.is_zero() {
        return copy_bidirectional(one, other).await.map(drop);
    }
    let ((from_one, to_one), (from_other, to_other)) = (one.split(), other.split());
    let (there, back) =
        (pass_late(from_one, to_other, delay), pass_late(from_other, to_one, delay));
    tokio::try_join!(there, back).map(drop)
}

async fn pass_late(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    delay: Duration,
) -> io::Result<()> {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES_MAX];
        while let Ok(bytes @ 1..) = from.read(&mut buffer).await {
            let chunk = (Instant::now() + delay, buffer[..bytes].to_vec());
            sender.send(chunk).await.map_err(io::Error::other)?;
        }
        Ok::<(), io::Error>(())
    };
    let write = async move {
        while let Some((due, chunk)) = chunks.recv().await {
            sleep_until(due).await;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}

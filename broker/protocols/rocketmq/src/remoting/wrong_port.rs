//! Answers a remoting client that takes the gRPC port for a name server, with an error in its own protocol.

use std::{io, time::Duration};

use futures::future::BoxFuture;
use geminga_core::ClientSocket;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use super::{
    Code, Command, Response,
    codec::{LENGTHS_BYTES, Lengths},
};

const REMARK: &str = "this port of Geminga is for RocketMQ 5's gRPC clients: use the address of its setting rocketmq.listen as the name server, usually port 9876";
/// A request for a route is far smaller.
const FRAME_BYTES_MAX: usize = 16 * 1024;
const DEADLINE: Duration = Duration::from_secs(5);

/// Refuses the first request of a connection that begins with a zero, as a frame's length does. Anything else gets no answer.
pub fn refuse_remoting(mut socket: ClientSocket) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        if let Ok(Ok(())) = timeout(DEADLINE, refuse(&mut socket)).await {
            let peer = socket.accepted().peer();
            tracing::debug!(%peer, "refused a RocketMQ remoting client on the gRPC port");
        }
    })
}

async fn refuse(socket: &mut ClientSocket) -> io::Result<()> {
    let mut frame = vec![0; LENGTHS_BYTES];
    socket.read_exact(&mut frame).await?;
    let lengths = Lengths::of(&frame, FRAME_BYTES_MAX)?;
    frame.resize(lengths.map_or(LENGTHS_BYTES, |lengths| lengths.frame), 0);
    socket.read_exact(&mut frame[LENGTHS_BYTES..]).await?;
    let request = Command::decode(frame.into())?;
    let answer = Response::of(Code::SystemError).with_remark(REMARK).answering(&request);
    socket.write_all(&answer.encode()).await?;
    socket.shutdown().await
}

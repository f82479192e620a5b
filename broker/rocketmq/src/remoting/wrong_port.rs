//! Answers a client of RocketMQ 4, which takes the gRPC port for a name server, with an error in its own protocol.
//!
//! ```text
//! length of the rest: 4 bytes | header's format: 1 (0 is JSON) | header's length: 3 | header | body
//! ```

use std::{io, time::Duration};

use futures::future::BoxFuture;
use geminga_core::Socket;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

const REMARK: &str = "Geminga does not speak the remoting protocol of RocketMQ 4: use a RocketMQ 5 gRPC client, such as rocketmq-client-java, with this address as its endpoints";
/// A request for a route is far smaller.
const FRAME_BYTES_MAX: u32 = 16 * 1024;
const DEADLINE: Duration = Duration::from_secs(5);

/// Refuses the first request of a connection that begins with a zero, as such a length does. Anything else gets no answer.
#[must_use]
pub fn refuse_remoting(mut socket: Socket) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        if let Ok(Ok(true)) = timeout(DEADLINE, refuse(&mut socket)).await {
            let peer = socket.accepted().peer();
            tracing::debug!(%peer, "refused a client of RocketMQ's remoting protocol");
        }
    })
}

async fn refuse(socket: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<bool> {
    let length = socket.read_u32().await?;
    if length > FRAME_BYTES_MAX {
        return Ok(false);
    }
    let mut frame = vec![0; length as usize];
    socket.read_exact(&mut frame).await?;
    let Some(opaque) = request_number(&frame) else { return Ok(false) };
    // The code is that of a system error, and the flag marks a response.
    let header = format!(
        r#"{{"code":1,"flag":1,"language":"OTHER","opaque":{opaque},"remark":"{REMARK}","version":0}}"#
    );
    let length = header.len() as u32;
    let mut answer = [(length + 4).to_be_bytes(), length.to_be_bytes()].concat();
    answer.extend_from_slice(header.as_bytes());
    socket.write_all(&answer).await?;
    socket.shutdown().await?;
    Ok(true)
}

/// The number by which the client finds the request of a response.
fn request_number(frame: &[u8]) -> Option<i32> {
    match *frame {
        [0, _, _, _, ref rest @ ..] => {
            let text = String::from_utf8_lossy(rest);
            let (_, after) = text.split_once(r#""opaque":"#)?;
            after.split([',', '}']).next()?.trim().parse().ok()
        }
        // The binary header begins with a code, a language and a version.
        [1, _, _, _, _, _, _, _, _, a, b, c, d, ..] => Some(i32::from_be_bytes([a, b, c, d])),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_request_number_is_read_from_both_kinds_of_header_and_from_nothing_else() {
        assert_eq!(request_number(b"\0\0\0\x19{\"code\":105,\"opaque\":-7}"), Some(-7));
        assert_eq!(request_number(&[1, 0, 0, 9, 0, 105, 0, 1, 2, 0, 0, 1, 3]), Some(259));
        for other in [&[][..], &[0; 20][..], &[1, 0, 0, 9][..], &[2; 20][..]] {
            assert_eq!(request_number(other), None);
        }
    }
}

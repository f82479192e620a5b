//! A proxy in front of an S3 server, which answers some requests itself or withholds the answer.

use std::sync::Arc;

use geminga_runtime::tasks::Tasks;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
};

/// The proxy's treatment of a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fate {
    /// Answered with this status, and never passed on.
    Status(u16),
    /// Passed on, and the answer is lost.
    Lost,
}

/// Faults for future requests. Each applies to the first request that matches its method and a part of the path and query.
type Fates = Arc<Mutex<Vec<(&'static str, &'static str, Fate)>>>;

/// Serves until `tasks` ends; its address, and where its faults are set.
pub(super) async fn start(server: String, tasks: &Tasks) -> (String, Fates) {
    let fates = Fates::default();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let (connections, shared) = (tasks.clone(), Arc::clone(&fates));
    tasks.spawn("proxy", async move {
        while let Ok((client, _)) = listener.accept().await {
            let (server, fates) = (server.clone(), Arc::clone(&shared));
            connections.spawn("proxied", async move { drop(carry(client, &server, &fates).await) });
        }
    });
    (address, fates)
}

/// Handles one request per connection, so that each can have its own fault.
async fn carry(mut client: TcpStream, server: &str, fates: &Fates) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await?);
    }
    let text = String::from_utf8_lossy(&head).into_owned();
    let (request, headers) = text.split_once("\r\n").unwrap_or_default();
    let fate = {
        let mut fates = fates.lock();
        let fits = |(method, part, _): &(&str, &str, Fate)| {
            request.starts_with(method) && request.contains(part)
        };
        fates.iter().position(fits).map(|at| fates.remove(at).2)
    };
    let length = headers.lines().find_map(|line| {
        let (name, value) = line.split_once(": ")?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok())?
    });
    if let Some(Fate::Status(status)) = fate {
        client.read_exact(&mut vec![0; length.unwrap_or(0)]).await?;
        let answer =
            format!("HTTP/1.1 {status} no\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
        return client.write_all(answer.as_bytes()).await;
    }
    let mut server = TcpStream::connect(server).await?;
    server.write_all(format!("{request}\r\nconnection: close\r\n{headers}").as_bytes()).await?;
    match fate {
        Some(_) => {
            let mut body = vec![0; length.unwrap_or(0)];
            client.read_exact(&mut body).await?;
            server.write_all(&body).await?;
            server.read_to_end(&mut Vec::new()).await?;
        }
        None => drop(copy_bidirectional(&mut client, &mut server).await?),
    }
    Ok(())
}

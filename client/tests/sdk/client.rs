//! The client itself: waiting for a server that starts at the same time.

use std::time::Duration;

use geminga_client::{Client, Error, Position};
use geminga_runtime::tasks::Tasks;
use geminga_scripted::{Server, soon};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::clock::within_ms;

async fn free_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    listener.local_addr().expect("it listens").to_string()
}

#[tokio::test]
async fn a_client_waits_for_a_server_that_starts_after_it() {
    let address = free_address().await;
    let builder = Client::builder().server(&address).wait_for_server(Duration::from_secs(600));
    let mut building = Box::pin(builder.build());
    let refused = within_ms(50, &mut building).await;
    assert!(refused.is_err(), "it is refused and tries again");
    let server = Server::at(&address, 1, None).await;
    let client = soon(building).await.expect("the server is there now");
    client.producer("t").build().await.expect("over the same connection");
    drop(server);
}

#[tokio::test]
async fn a_server_that_is_waited_for_in_vain_is_named() {
    let address = free_address().await;
    let waiting =
        Client::builder().server(&address).wait_for_server(Duration::from_millis(80)).build();
    let Err(Error::Unavailable(words)) = soon(waiting).await else { panic!("nobody listens") };
    assert!(words.contains(&address), "{words}");
}

/// Something that is no server of ours: it waits for the first request and answers with these bytes.
async fn stranger(answer: &'static [u8]) -> (String, Tasks) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("it listens").to_string();
    let tasks = Tasks::new("stranger");
    tasks.spawn("answers", async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            requested(&mut connection).await;
            let _ = connection.write_all(answer).await; // the client may be gone
            let _ = connection.shutdown().await;
            let mut rest = Vec::new();
            let _ = connection.read_to_end(&mut rest).await;
        }
    });
    (address, tasks)
}

/// Reads the preface of HTTP/2, and frames until one has the headers of a request.
async fn requested(connection: &mut TcpStream) {
    let mut preface = [0; 24];
    connection.read_exact(&mut preface).await.expect("a preface");
    loop {
        let mut head = [0; 9];
        connection.read_exact(&mut head).await.expect("a frame");
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut frame = vec![0; length as usize];
        connection.read_exact(&mut frame).await.expect("all of it");
        if head[3] == 1 {
            return;
        }
    }
}

#[tokio::test]
async fn a_foreign_server_is_reported_at_once_with_the_likely_mistake() {
    // HTTP/2: settings, and the headers of a 404. HTTP/1. An alert of TLS.
    let not_found = b"\0\0\0\x04\0\0\0\0\0\0\0\x01\x01\x05\0\0\0\x01\x8d";
    for (answer, mistake) in [
        (&not_found[..], "8651 is for health"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", "HTTP/1"),
        (b"\x15\x03\x01\0\x02\x02\x46", "TLS"),
    ] {
        let (address, _tasks) = stranger(answer).await;
        let builder = Client::builder().server(&address).server_from("the context prod");
        let client = builder.open_timeout(Duration::from_secs(600)).build().await.expect("lazily");
        let producer = soon(client.producer("t").build()).await.map(drop);
        let tenants = soon(client.admin().tenants()).await.map(drop);
        let peeked = soon(client.peek("t", 0, Position::Earliest, 1)).await.map(drop);
        for error in [producer, tenants, peeked] {
            let Err(Error::Unavailable(words)) = error else { panic!("{error:?}") };
            for part in [&address, "the context prod", mistake] {
                assert!(words.contains(part), "{part:?} is not in {words:?}");
            }
        }
    }
}

#[tokio::test]
async fn without_waiting_a_client_is_built_before_its_server() {
    let address = free_address().await;
    Client::builder().server(address).build().await.expect("nothing is connected yet");
    assert!(Client::builder().server("not an address").build().await.is_err());
}

//! One connection of a remoting client. `cargo cluster` also includes this file.

use std::net::SocketAddr;

use bytes::{Buf, BytesMut};
use geminga_broker::Broker;
use geminga_rocketmq::remoting::{Command, Response};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::harness::TIMEOUT;

pub(crate) struct Remote<S = TcpStream> {
    pub socket: S,
    /// The access key of each request.
    pub token: Option<String>,
    buffer: BytesMut,
    /// The frames that nobody has asked for yet.
    unread: Vec<Command>,
    last_opaque: i32,
}

impl Remote {
    pub(crate) async fn to(broker: &Broker) -> Self {
        Self::at(broker.rocketmq_address().expect("it listens")).await
    }

    pub(crate) async fn at(address: SocketAddr) -> Self {
        let socket = TcpStream::connect(address).await.expect("connected");
        socket.set_nodelay(true).expect("set");
        Self::over(socket)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Remote<S> {
    pub(crate) fn over(socket: S) -> Self {
        Self { socket, token: None, buffer: BytesMut::new(), unread: Vec::new(), last_opaque: 0 }
    }

    /// Sends a request, and returns its number.
    pub(crate) async fn start(&mut self, mut request: Command) -> i32 {
        self.last_opaque += 1;
        request.opaque = self.last_opaque;
        if let Some(token) = &self.token {
            request = request.with("AccessKey", token);
        }
        let _or_no_answer_comes = self.socket.write_all(&request.encode()).await;
        let _or_no_answer_comes = self.socket.flush().await;
        request.opaque
    }

    pub(crate) async fn one_way(&mut self, request: Command) {
        self.start(request.one_way()).await;
    }

    pub(crate) async fn call(&mut self, request: Command) -> Response {
        let opaque = self.start(request).await;
        self.answer(opaque).await
    }

    pub(crate) async fn ok(&mut self, request: Command) -> Response {
        let response = self.call(request).await;
        assert_eq!(response.code, 0, "{response:?}");
        response
    }

    pub(crate) async fn answer(&mut self, opaque: i32) -> Response {
        self.try_answer(opaque).await.expect("the connection is open")
    }

    /// None if the broker closes the connection.
    pub(crate) async fn try_answer(&mut self, opaque: i32) -> Option<Response> {
        self.next(|frame| frame.is_response() && frame.opaque == opaque).await
    }

    /// The broker's next request.
    pub(crate) async fn pushed(&mut self) -> Command {
        self.next(|frame| !frame.is_response()).await.expect("the connection is open")
    }

    /// Cancel-safe.
    async fn next(&mut self, is_wanted: impl Fn(&Command) -> bool) -> Option<Command> {
        loop {
            if let Some(at) = self.unread.iter().position(&is_wanted) {
                return Some(self.unread.remove(at));
            }
            let bytes = self.buffer.get(..4).map(|mut length| 4 + length.get_u32() as usize);
            // Java's client closes the connection at an empty frame.
            if bytes == Some(4) {
                return None;
            }
            if let Some(bytes) = bytes.filter(|bytes| *bytes <= self.buffer.len()) {
                let frame = self.buffer.split_to(bytes).freeze();
                self.unread.push(Command::decode(frame).expect("a frame"));
                continue;
            }
            self.buffer.reserve(4096);
            let read = timeout(TIMEOUT, self.socket.read_buf(&mut self.buffer)).await;
            read.expect("a frame in time").ok().filter(|bytes| *bytes > 0)?;
        }
    }
}

//! The gRPC service `Messages`: single messages over the calls that take and give batches. REST publishes through it.
//!
//! ```text
//! send.rs     parts.rs: a batch for each segment ─► publish
//! receive.rs  pull ─► messages, each with one id
//! done.rs     ids ─► a settle for each delivery and verb
//! ```

mod done;
mod parts;
mod receive;
mod send;

use geminga_gateway::MESSAGES_MAX;
use geminga_proto::v1::{
    DoneRequest, DoneResponse, ReceiveRequest, ReceiveResponse, SendRequest, SendResponse,
    messages_server::Messages,
};
use tonic::{Request, Response, Status};

pub use self::done::done;
use crate::{
    auth::Authorized, context::SharedContext, errors::Refusal, listener::Connection,
    metrics::CallOf,
};

/// Batches or settles of one call that are on their way at once.
const CONCURRENT: usize = 32;

/// The service.
#[derive(Clone, Debug)]
pub struct MessagesService(pub SharedContext);

#[tonic::async_trait]
impl Messages for MessagesService {
    async fn send(&self, call: Request<SendRequest>) -> Result<Response<SendResponse>, Status> {
        let (connection, request) = self.admit("send", call)?;
        self.answer(send::send(&self.0, &connection, request).await)
    }

    async fn receive(
        &self,
        call: Request<ReceiveRequest>,
    ) -> Result<Response<ReceiveResponse>, Status> {
        let (connection, request) = self.admit("receive", call)?;
        self.answer(receive::receive(&self.0, &connection, request).await)
    }

    async fn done(&self, call: Request<DoneRequest>) -> Result<Response<DoneResponse>, Status> {
        let (connection, request) = self.admit("done", call)?;
        self.answer(done(&self.0, &connection, request).await)
    }
}

impl MessagesService {
    fn admit<R: Authorized>(
        &self,
        name: &'static str,
        call: Request<R>,
    ) -> Result<(Connection, R), Status> {
        self.0.metrics.messages_calls.get_or_create(&CallOf { call: name }).inc();
        let connection = Connection::of(&call, &self.0.config.limits);
        self.0.admit(&connection, call.get_ref()).map_err(|refusal| self.0.refused(refusal))?;
        Ok((connection, call.into_inner()))
    }

    fn answer<T>(&self, result: Result<T, Refusal>) -> Result<Response<T>, Status> {
        result.map(Response::new).map_err(|refusal| self.0.refused(refusal))
    }
}

/// Checks how many messages a call is about.
fn at_most(what: &str, count: usize) -> Result<(), Refusal> {
    if count <= MESSAGES_MAX {
        return Ok(());
    }
    let words = format!("{what} is {count}, at most {MESSAGES_MAX} are allowed");
    Err(Refusal::request(words).with("messages_max", MESSAGES_MAX))
}

//! The gRPC services: they pass everything to the test.

use geminga_proto::v1::{
    BeginTransactionRequest, BeginTransactionResponse, CheckHalfRequest, CommitHalfResponse,
    ConsumeFrame, ConsumeReply, DescribeTransactionRequest, EndTransactionRequest,
    EndTransactionResponse, ExplainRequest, ExplainResponse, HalfMessage, HoldTransactionReply,
    HoldTransactionRequest, ListTransactionsRequest, ListTransactionsResponse, OpenConsume,
    OpenPublish, PeekRequest, PeekResponse, PrepareHalfRequest, PublishFrame, PublishReply,
    PublishRequest, PublishResponse, PullRequest, PullResponse, RecoverTransactionsRequest,
    RecoverTransactionsResponse, SeekRequest, SeekResponse, SettleRequest, SettleResponse,
    Transaction, WatchReply, WatchRequest, WatchTopicsReply, WatchTopicsRequest,
    discovery_server::Discovery, publisher_server::Publisher, subscriber_server::Subscriber,
    transactions_server::Transactions,
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::{ConsumeCall, Out, PublishCall, TopicsCall};

#[derive(Clone)]
pub(crate) struct Script {
    pub(crate) publishes_in: mpsc::Sender<PublishCall>,
    pub(crate) consumes_in: mpsc::Sender<ConsumeCall>,
    pub(crate) watches_in: mpsc::Sender<(WatchRequest, Out<WatchReply>)>,
    pub(crate) topics_in: mpsc::Sender<TopicsCall>,
    pub(crate) calls_in: mpsc::Sender<Call>,
    pub(crate) layout: WatchReply,
}

fn authorization<T>(request: &Request<T>) -> Option<String> {
    Some(request.metadata().get("authorization")?.to_str().ok()?.to_owned())
}

fn over<T>(_: T) -> Status {
    Status::unavailable("the test is over")
}

#[tonic::async_trait]
impl Publisher for Script {
    type PublishStreamStream = ReceiverStream<Result<PublishReply, Status>>;

    async fn publish(
        &self,
        _: Request<PublishRequest>,
    ) -> Result<Response<PublishResponse>, Status> {
        Err(Status::unimplemented("the SDK publishes by streams"))
    }

    async fn publish_stream(
        &self,
        request: Request<Streaming<PublishFrame>>,
    ) -> Result<Response<Self::PublishStreamStream>, Status> {
        let (replies, outgoing) = mpsc::channel(1_000);
        let call = PublishCall {
            open: OpenPublish::default(),
            authorization: authorization(&request),
            frames: request.into_inner(),
            replies,
        };
        self.publishes_in.send(call).await.map_err(over)?;
        Ok(self.naming_cluster(ReceiverStream::new(outgoing)))
    }
}

#[tonic::async_trait]
impl Subscriber for Script {
    type ConsumeStream = ReceiverStream<Result<ConsumeReply, Status>>;

    async fn consume(
        &self,
        request: Request<Streaming<ConsumeFrame>>,
    ) -> Result<Response<Self::ConsumeStream>, Status> {
        let (replies, outgoing) = mpsc::channel(1_000);
        let call = ConsumeCall {
            open: OpenConsume::default(),
            authorization: authorization(&request),
            frames: request.into_inner(),
            replies,
        };
        self.consumes_in.send(call).await.map_err(over)?;
        Ok(self.naming_cluster(ReceiverStream::new(outgoing)))
    }

    async fn settle(
        &self,
        request: Request<SettleRequest>,
    ) -> Result<Response<SettleResponse>, Status> {
        match self.ask(Asked::Settle(request.into_inner())).await? {
            Answer::Settle(answer) => Ok(Response::new(answer)),
            other => panic!("{other:?} is no answer to a settle"),
        }
    }

    async fn pull(&self, request: Request<PullRequest>) -> Result<Response<PullResponse>, Status> {
        match self.ask(Asked::Pull(request.into_inner())).await? {
            Answer::Pull(answer) => Ok(Response::new(answer)),
            other => panic!("{other:?} is no answer to a pull"),
        }
    }

    async fn seek(&self, request: Request<SeekRequest>) -> Result<Response<SeekResponse>, Status> {
        match self.ask(Asked::Seek(request.into_inner())).await? {
            Answer::Seek(answer) => Ok(Response::new(answer)),
            other => panic!("{other:?} is no answer to a seek"),
        }
    }

    async fn explain(
        &self,
        request: Request<ExplainRequest>,
    ) -> Result<Response<ExplainResponse>, Status> {
        match self.ask(Asked::Explain(request.into_inner())).await? {
            Answer::Explain(answer) => Ok(Response::new(answer)),
            other => panic!("{other:?} is no answer to an explain"),
        }
    }

    async fn peek(&self, request: Request<PeekRequest>) -> Result<Response<PeekResponse>, Status> {
        match self.ask(Asked::Peek(request.into_inner())).await? {
            Answer::Peek(answer) => Ok(Response::new(answer)),
            other => panic!("{other:?} is no answer to a peek"),
        }
    }
}

#[tonic::async_trait]
impl Transactions for Script {
    type HoldStream = ReceiverStream<Result<HoldTransactionReply, Status>>;

    async fn hold(
        &self,
        _: Request<HoldTransactionRequest>,
    ) -> Result<Response<Self::HoldStream>, Status> {
        Err(Status::unimplemented("no script begins a held transaction"))
    }

    async fn begin(
        &self,
        request: Request<BeginTransactionRequest>,
    ) -> Result<Response<BeginTransactionResponse>, Status> {
        match self.ask(Asked::Begin(request.into_inner())).await? {
            Answer::Begin(answer) => Ok(Response::new(answer)),
            other => panic!("{other:?} is no answer to a begin"),
        }
    }

    async fn end(
        &self,
        request: Request<EndTransactionRequest>,
    ) -> Result<Response<EndTransactionResponse>, Status> {
        match self.ask(Asked::End(request.into_inner())).await? {
            Answer::End => Ok(Response::new(EndTransactionResponse {})),
            other => panic!("{other:?} is no answer to an end"),
        }
    }

    async fn list(
        &self,
        _: Request<ListTransactionsRequest>,
    ) -> Result<Response<ListTransactionsResponse>, Status> {
        Err(Status::unimplemented("no script administers"))
    }

    async fn describe(
        &self,
        _: Request<DescribeTransactionRequest>,
    ) -> Result<Response<Transaction>, Status> {
        Err(Status::unimplemented("no script administers"))
    }

    async fn recover(
        &self,
        _: Request<RecoverTransactionsRequest>,
    ) -> Result<Response<RecoverTransactionsResponse>, Status> {
        Err(Status::unimplemented("no script administers"))
    }
}

/// A single call in the test's hands.
#[derive(Debug)]
pub enum Asked {
    Settle(SettleRequest),
    Pull(PullRequest),
    Seek(SeekRequest),
    Explain(ExplainRequest),
    Peek(PeekRequest),
    Begin(BeginTransactionRequest),
    End(EndTransactionRequest),
    Prepare(Box<PrepareHalfRequest>),
    /// Of the half message with this id.
    Commit(String),
    Rollback(String),
    Check(CheckHalfRequest),
}

#[derive(Debug)]
pub enum Answer {
    Settle(SettleResponse),
    Pull(PullResponse),
    Seek(SeekResponse),
    Explain(ExplainResponse),
    Peek(PeekResponse),
    Begin(BeginTransactionResponse),
    End,
    Prepare(String),
    Commit(CommitHalfResponse),
    Rollback,
    Check(Vec<HalfMessage>),
}

pub type Call = (Asked, oneshot::Sender<Result<Answer, Status>>);

impl Script {
    /// A response that names the cluster of the layout. Without one the server is as those before 0.4.0.
    fn naming_cluster<T>(&self, replies: T) -> Response<T> {
        let mut response = Response::new(replies);
        if !self.layout.cluster.is_empty() {
            let cluster = self.layout.cluster.parse().expect("ASCII");
            response.metadata_mut().insert(geminga_proto::CLUSTER_HEADER, cluster);
        }
        response
    }

    pub(crate) async fn ask(&self, asked: Asked) -> Result<Answer, Status> {
        let (answer, answered) = oneshot::channel();
        self.calls_in.send((asked, answer)).await.map_err(over)?;
        answered.await.map_err(over)?
    }
}

#[tonic::async_trait]
impl Discovery for Script {
    type WatchStream = ReceiverStream<Result<WatchReply, Status>>;

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (replies, outgoing) = mpsc::channel(10);
        replies.send(Ok(self.layout.clone())).await.map_err(over)?;
        self.watches_in.send((request.into_inner(), replies)).await.map_err(over)?;
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }

    type WatchTopicsStream = ReceiverStream<Result<WatchTopicsReply, Status>>;

    async fn watch_topics(
        &self,
        request: Request<WatchTopicsRequest>,
    ) -> Result<Response<Self::WatchTopicsStream>, Status> {
        let (replies, outgoing) = mpsc::channel(10);
        let call = TopicsCall { request: request.into_inner(), replies };
        self.topics_in.send(call).await.map_err(over)?;
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }
}

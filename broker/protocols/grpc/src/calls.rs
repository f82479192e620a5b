//! Answers one request on the gRPC port: authenticates it before its body is read, keeps its deadline, and routes it.

use std::{
    convert::Infallible,
    future::ready,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt, future::BoxFuture, stream};
use geminga_core::{
    AcceptedConnection, ClientCredentials, ClientSocket, CoreHandle, ReferencePeer, Refusal,
    Session,
    config::{BrokerLimits, WORK_FRAME_BYTES_MAX},
    unreadable,
};
use geminga_proto::{CLUSTER_HEADER, TERM_HEADER};
use geminga_runtime::pieces::Pieces;
use hyper::{
    HeaderMap, Request, Response, Version,
    body::{Body, Frame, Incoming, SizeHint},
    header::{CONTENT_TYPE, HeaderValue},
};
use prost::Message;
use tonic::{Code, Status, metadata::MetadataMap, service::Routes};
use tower::ServiceExt;

use crate::{
    admitted::AdmittedBody,
    codec::{Replies, Requests},
    services::GrpcServices,
};

/// Probes and balancers have no credentials.
const HEALTH: &str = "/grpc.health.v1.Health/";
const SCHEMAS: &str = "/geminga.v1.Schemas/";
const GRPC: &str = "application/grpc";

/// The rules for requests on the same port that are not gRPC.
#[derive(Clone, Copy, Debug)]
pub struct PlainHttp {
    /// Whether a path needs no credentials.
    pub is_public: fn(&str) -> bool,
    /// The response to a request for this path that failed authentication.
    pub refuse: fn(&str, Refusal) -> Response<tonic::body::Body>,
}

type Answering = BoxFuture<'static, Result<Response<tonic::body::Body>, Infallible>>;

/// Another system's gRPC service on the same port.
pub struct Foreign {
    /// Its full name.
    pub service: &'static str,
    /// Answers one of its calls. These bypass the routes, whose layers would allocate for each message.
    pub answer: Arc<dyn Fn(Request<tonic::body::Body>) -> Answering + Send + Sync>,
    /// For a call that failed authentication: the encoded field 1 of a response, where its clients expect refusals.
    pub refused_status: fn(Refusal) -> Bytes,
    /// Takes a connection whose first byte is zero, which neither HTTP nor TLS begins with.
    pub refuse_binary: fn(ClientSocket) -> BoxFuture<'static, ()>,
}

/// A call whose batches go through `codec.rs`. The routes have these calls too, for callers in the same process and for refusing
/// unusual requests.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BatchCall {
    PublishStream,
    Consume,
    Work,
    Pull,
    Peek,
}

impl BatchCall {
    pub(crate) fn of(request: &Request<Incoming>) -> Option<Self> {
        let call = match request.uri().path() {
            "/geminga.v1.Publisher/PublishStream" => Self::PublishStream,
            "/geminga.v1.Subscriber/Consume" => Self::Consume,
            "/geminga.v1.Workers/Work" => Self::Work,
            "/geminga.v1.Subscriber/Pull" => Self::Pull,
            "/geminga.v1.Subscriber/Peek" => Self::Peek,
            _ => return None,
        };
        let is_plain = request.headers().get("grpc-encoding").is_none_or(|name| name == "identity");
        (request.version() == Version::HTTP_2 && is_grpc(request.headers()) && is_plain)
            .then_some(call)
    }

    pub(crate) fn is_stream(self) -> bool {
        matches!(self, Self::PublishStream | Self::Consume | Self::Work)
    }
}

/// The body of a response.
pub(crate) enum Answer {
    Routed(tonic::body::Body),
    Batches(Pin<Box<dyn Body<Data = Pieces, Error = Status> + Send>>),
}

/// The parts that only a port with gRPC has.
pub(crate) struct GrpcPort {
    pub(crate) features: GrpcServices,
    pub(crate) foreign: Foreign,
}

/// The parts that all connections share.
pub(crate) struct Calls {
    core: CoreHandle,
    pub(crate) limits: BrokerLimits,
    /// The value of [`CLUSTER_HEADER`].
    pub(crate) cluster: HeaderValue,
    pub(crate) routes: Routes,
    pub(crate) http: PlainHttp,
    pub(crate) grpc: Option<GrpcPort>,
}

impl Calls {
    pub(crate) fn new(
        core: &CoreHandle,
        routes: Routes,
        http: PlainHttp,
        grpc: Option<GrpcPort>,
    ) -> Arc<Self> {
        let cluster = core.cluster_header().parse().expect("it is the value of a header");
        let limits = core.config().limits.clone();
        Arc::new(Self { core: core.clone(), limits, cluster, routes: routes.prepare(), http, grpc })
    }

    pub(crate) async fn answer(
        self: Arc<Self>,
        accepted: AcceptedConnection,
        call: Option<BatchCall>,
        request: Request<Incoming>,
    ) -> Response<Answer> {
        let deadline = timeout_of(request.headers());
        let rest_uri = (!is_grpc(request.headers())).then(|| request.uri().clone());
        let names_term = matches!(call, Some(BatchCall::PublishStream))
            || [HEALTH, SCHEMAS]
                .into_iter()
                .any(|service| request.uri().path().starts_with(service));
        let term = if names_term { self.core.term_header() } else { None };
        let routed = Box::pin(self.admit_and_route(&accepted, call, request));
        let answer = accepted.while_open(routed);
        let answer = answer.map(|answer| match (answer, rest_uri) {
            (Ok(mut response), _) => {
                if let Some(term) = term {
                    response.headers_mut().insert(TERM_HEADER, HeaderValue::from(term));
                }
                response
            }
            (Err(refusal), Some(uri)) => {
                (self.http.refuse)(uri.path(), refusal).map(Answer::Routed)
            }
            (Err(refusal), None) => refused(refusal.into()),
        });
        let Some(deadline) = deadline else { return answer.await };
        let late = |_| refused(Status::cancelled(tonic::TimeoutExpired(()).to_string()));
        tokio::time::timeout(deadline, answer).await.unwrap_or_else(late)
    }

    async fn admit_and_route(
        &self,
        accepted: &AcceptedConnection,
        call: Option<BatchCall>,
        mut request: Request<Incoming>,
    ) -> Response<Answer> {
        let path = request.uri().path();
        // A connection that is refused for being plain text gets no public page either: the page would ask for a token.
        if path.starts_with(HEALTH) || ((self.http.is_public)(path) && !accepted.lacks_tls()) {
            return self.route(request.map(tonic::body::Body::new), None).await;
        }
        let is_grpc = is_grpc(request.headers());
        let foreign = self.grpc.as_ref().map(|grpc| &grpc.foreign).filter(|foreign| {
            is_grpc
                && request.version() == Version::HTTP_2
                && path.split('/').nth(1) == Some(foreign.service)
        });
        let headers = MetadataMap::from_headers(std::mem::take(request.headers_mut()));
        if foreign.is_none() {
            let agent = headers.get("user-agent").and_then(|value| value.to_str().ok());
            let protocol = if is_grpc { "grpc" } else { "rest" };
            accepted.introduce(protocol, [agent.unwrap_or_default(), ""], "");
        }
        let session =
            match (accepted.authenticate(ClientCredentials::Headers(&headers)).await, foreign) {
                (Ok(session), _) => session,
                (Err(refusal), Some(foreign)) => {
                    // As a message, bytes are encoded as its field 1.
                    let status = (foreign.refused_status)(refusal);
                    return self.replies(stream::once(ready(Ok(status))));
                }
                (Err(refusal), None) if is_grpc => return refused(refusal.into()),
                (Err(refusal), None) => {
                    return (self.http.refuse)(request.uri().path(), refusal).map(Answer::Routed);
                }
            };
        let (mut parts, body) = request.into_parts();
        if let (Some(call), Some(grpc)) = (call, &self.grpc) {
            let body = AdmittedBody::new(body, session.clone(), parts.uri, call.is_stream());
            let answer = self.batches(&grpc.features, call, (session, &headers), body).await;
            return answer.unwrap_or_else(|refusal| refused(refusal.into()));
        }
        // The HTTP APIs check their bodies themselves.
        let body = if is_grpc {
            tonic::body::Body::new(AdmittedBody::new(
                body,
                session.clone(),
                parts.uri.clone(),
                false,
            ))
        } else {
            tonic::body::Body::new(body)
        };
        parts.headers = headers.into_headers();
        session.attach_to(&mut parts.extensions);
        self.route(Request::from_parts(parts, body), foreign).await
    }

    /// Adds a typed reason to the errors that tonic returns before a handler runs: a unary request that exceeds its frame limit, or
    /// that cannot be decoded.
    async fn route(
        &self,
        request: Request<tonic::body::Body>,
        foreign: Option<&Foreign>,
    ) -> Response<Answer> {
        let Ok(response) = match foreign {
            Some(foreign) => (foreign.answer)(request).await,
            None => self.routes.clone().oneshot(request).await,
        };
        // Only a refusal without a body carries its status in the headers; one of ours has details.
        match Status::from_header_map(response.headers()) {
            Some(status)
                if status.details().is_empty()
                    && matches!(status.code(), Code::OutOfRange | Code::Internal) =>
            {
                refused(unreadable(&status).into())
            }
            _ => response.map(Answer::Routed),
        }
    }

    async fn batches(
        &self,
        features: &GrpcServices,
        call: BatchCall,
        (session, headers): (Session, &MetadataMap),
        body: AdmittedBody,
    ) -> Result<Response<Answer>, Refusal> {
        let peer = session.reference_peer(headers)?;
        let (of_producer, of_consumer) =
            (self.limits.frame_bytes_max(), self.limits.consume_frame_bytes_max());
        let mut response = match call {
            BatchCall::PublishStream => {
                let frames = session.resolve_frames(peer, Requests::new(body, of_producer).boxed());
                self.replies(features.publishing.publish_stream(&session, frames)?)
            }
            BatchCall::Consume => {
                let frames = Requests::new(body, of_consumer).boxed();
                let replies = features.subscriptions.consume(&session, frames)?;
                self.replies(
                    replies.map_ok(move |reply| ReferencePeer::refer(peer.as_ref(), reply)),
                )
            }
            BatchCall::Work => {
                let frames = Requests::new(body, WORK_FRAME_BYTES_MAX).boxed();
                self.replies(features.workers.work(&session, frames)?)
            }
            BatchCall::Pull => {
                let request = Requests::new(body, of_consumer).only().await?;
                let response = features.messages.pull(&session, request).await?;
                self.replies(stream::once(ready(Ok(ReferencePeer::refer(peer.as_ref(), response)))))
            }
            BatchCall::Peek => {
                let request = Requests::new(body, of_consumer).only().await?;
                let response = features.subscriptions.peek(&session, request).await?;
                self.replies(stream::once(ready(Ok(ReferencePeer::refer(peer.as_ref(), response)))))
            }
        };
        // A client that dialed an advertised address waits for this before it sends its first frame.
        if call.is_stream() {
            response.headers_mut().insert(CLUSTER_HEADER, self.cluster.clone());
        }
        Ok(response)
    }

    fn replies<M: Message>(
        &self,
        replies: impl Stream<Item = Result<M, Refusal>> + Send + Unpin + 'static,
    ) -> Response<Answer> {
        let body = Replies::new(replies, self.limits.frame_bytes_max());
        let mut response = Response::new(Answer::Batches(Box::pin(body)));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
        response
    }
}

fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(GRPC.as_bytes()))
}

fn refused(status: Status) -> Response<Answer> {
    status.into_http().map(Answer::Routed)
}

/// The time that the caller waits for the response's headers: up to eight digits and a unit. A malformed one is ignored.
fn timeout_of(headers: &HeaderMap) -> Option<Duration> {
    let (unit, digits) = headers.get("grpc-timeout")?.as_bytes().split_last()?;
    let count: u64 = str::from_utf8(digits).ok().filter(|text| text.len() <= 8)?.parse().ok()?;
    Some(match unit {
        b'H' => Duration::from_secs(count * 3_600),
        b'M' => Duration::from_secs(count * 60),
        b'S' => Duration::from_secs(count),
        b'm' => Duration::from_millis(count),
        b'u' => Duration::from_micros(count),
        b'n' => Duration::from_nanos(count),
        _ => return None,
    })
}

impl Body for Answer {
    type Data = Pieces;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Pieces>, Status>>> {
        match self.get_mut() {
            Self::Routed(body) => {
                Pin::new(body).poll_frame(context).map_ok(|frame| frame.map_data(Pieces::from))
            }
            Self::Batches(body) => body.as_mut().poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Routed(body) => body.is_end_stream(),
            Self::Batches(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Routed(body) => body.size_hint(),
            Self::Batches(_) => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_read_in_every_unit_and_a_malformed_one_is_ignored() {
        let nanoseconds = |text| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", HeaderValue::from_static(text));
            timeout_of(&headers).map(|time| time.as_nanos())
        };
        let second = 1_000_000_000;
        assert_eq!(
            ["2H", "2M", "2S", "2m", "2u", "99999999n"].map(nanoseconds),
            [7_200 * second, 120 * second, 2 * second, 2_000_000, 2_000, 99_999_999].map(Some)
        );
        assert_eq!(["", "S", "2", "2s", "-2S", "100000000H"].map(nanoseconds), [None; 6]);
    }
}

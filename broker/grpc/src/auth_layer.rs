//! Authenticates every request on the gRPC port before its body is read, and attaches the session to it.

use std::task::{Context, Poll};

use futures::future::BoxFuture;
use geminga_core::{Accepted, Credentials, Refusal};
use tonic::{
    Status,
    body::Body,
    codegen::http::{Request, Response, header::CONTENT_TYPE},
    metadata::MetadataMap,
};
use tower::{Layer, Service};

/// Probes and balancers have no credentials.
const HEALTH: &str = "/grpc.health.v1.Health/";

/// The rules for requests on the same port that are not gRPC.
#[derive(Clone, Copy, Debug)]
pub struct PlainHttp {
    /// Whether a path needs no credentials.
    pub is_public: fn(&str) -> bool,
    /// The response to a request that failed authentication.
    pub refuse: fn(Refusal) -> Response<Body>,
}

#[derive(Clone, Debug)]
pub(crate) struct AuthLayer(pub(crate) PlainHttp);

#[derive(Clone, Debug)]
pub(crate) struct Authenticated<S>(PlainHttp, S);

impl<S> Layer<S> for AuthLayer {
    type Service = Authenticated<S>;

    fn layer(&self, services: S) -> Authenticated<S> {
        Authenticated(self.0, services)
    }
}

impl<S> Service<Request<Body>> for Authenticated<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Future: Send> + Clone + Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Self::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.1.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let Self(http, mut ready) = std::mem::replace(self, self.clone());
        Box::pin(async move {
            let is_grpc = request
                .headers()
                .get(CONTENT_TYPE)
                .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
            match authenticate(http, &mut request).await {
                Ok(()) => ready.call(request).await,
                Err(refusal) if is_grpc => Ok(Status::from(refusal).into_http()),
                Err(refusal) => Ok((http.refuse)(refusal)),
            }
        })
    }
}

async fn authenticate(http: PlainHttp, request: &mut Request<Body>) -> Result<(), Refusal> {
    if request.uri().path().starts_with(HEALTH) {
        return Ok(());
    }
    let accepted = request.extensions_mut().remove::<Accepted>();
    let accepted = accepted.ok_or_else(|| Refusal::internal("a request has no connection"))?;
    // A connection that is refused for being plain text gets no public page either: the page would ask for a token.
    if (http.is_public)(request.uri().path()) && !accepted.lacks_tls() {
        return Ok(());
    }
    let headers = MetadataMap::from_headers(std::mem::take(request.headers_mut()));
    let session = accepted.authenticate(Credentials::Headers(&headers)).await?;
    *request.headers_mut() = headers.into_headers();
    session.attach_to(request.extensions_mut());
    Ok(())
}

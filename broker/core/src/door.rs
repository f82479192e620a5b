//! Every request of gRPC and REST comes through here before its body is read, and goes on with who made it.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use futures::future::BoxFuture;
use geminga_runtime::{telemetry::MetricsGuard, tls::Peer};
use tonic::{
    body::Body,
    codegen::{
        Body as _,
        http::{Request, Response, header::CONTENT_TYPE},
    },
    metadata::MetadataMap,
};
use tower::{Layer, Service};

use crate::{
    auth::ReadMetrics,
    config::HTTP_BODY_BYTES_MAX,
    context::SharedContext,
    errors::Refusal,
    limits::{Pool, Share},
    listener::Connection,
};

/// Probes and balancers have no credentials.
const HEALTH: &str = "/grpc.health.v1.Health/";

#[derive(Clone, Debug)]
pub struct Door(pub SharedContext);

#[derive(Clone, Debug)]
pub struct Behind<S>(SharedContext, S);

impl<S> Layer<S> for Door {
    type Service = Behind<S>;

    fn layer(&self, services: S) -> Behind<S> {
        Behind(Arc::clone(&self.0), services)
    }
}

impl<S> Service<Request<Body>> for Behind<S>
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
        let Self(shared, mut ready) = std::mem::replace(self, self.clone());
        Box::pin(async move {
            let is_grpc = request
                .headers()
                .get(CONTENT_TYPE)
                .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
            match enter(&shared, &mut request).await {
                Ok(_body) => ready.call(request).await,
                Err(refusal) if is_grpc => Ok(shared.refused(refusal).into_http()),
                Err(refusal) => {
                    Ok(geminga_gateway::refused(shared.refused(refusal)).map(Body::new))
                }
            }
        })
    }
}

/// Returns the share that a body of REST holds.
async fn enter(
    shared: &SharedContext,
    request: &mut Request<Body>,
) -> Result<Option<Share>, Refusal> {
    if request.uri().path().starts_with(HEALTH) {
        return Ok(None);
    }
    let connection = request
        .extensions()
        .get::<Connection>()
        .cloned()
        .ok_or_else(|| Refusal::internal("a request came on no connection"))?;
    // Over a connection that is refused for being plain there is no page either: it would ask for a token.
    let lacks_tls =
        shared.config.links.clients_need_tls && *connection.handshake().peer() == Peer::Plain;
    if geminga_gateway::is_console(request.uri().path()) && !lacks_tls {
        return Ok(None);
    }
    let headers = MetadataMap::from_headers(std::mem::take(request.headers_mut()));
    let pass =
        shared.gate.identify(&headers, connection.handshake().peer(), connection.peer()).await?;
    *request.headers_mut() = headers.into_headers();
    let tenant = shared.tenant(&pass, None);
    let bytes =
        request.body().size_hint().upper().unwrap_or(u64::MAX).min(HTTP_BODY_BYTES_MAX as u64);
    let body = request
        .uri()
        .path()
        .starts_with("/v1/")
        .then(|| tenant.take_now(Pool::BodyBytes, bytes))
        .transpose()?;
    request.extensions_mut().insert(connection.with(pass, tenant));
    Ok(body)
}

/// The same for `/metrics`, which has a listener of its own.
pub fn metrics_guard(shared: &SharedContext) -> MetricsGuard {
    let gate = Arc::clone(&shared.gate);
    Box::new(move |visitor, headers| {
        let gate = Arc::clone(&gate);
        Box::pin(async move {
            let pass = gate
                .identify(
                    &MetadataMap::from_headers(headers),
                    visitor.handshake.peer(),
                    visitor.address,
                )
                .await;
            let refusal = pass.and_then(|pass| gate.check(&pass, &ReadMetrics)).err()?;
            Some(geminga_gateway::refused(refusal.into()))
        })
    })
}

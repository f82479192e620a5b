//! An OpenTelemetry collector for the spans of this process.

use std::sync::Arc;

use geminga_runtime::telemetry::{SpanExport, init_spans};
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    trace::v1::Span,
};
use parking_lot::Mutex;
use tokio::{
    runtime::Builder,
    sync::{OnceCell, oneshot},
};
use tonic::{
    Request, Response, Status,
    transport::{Server, server::TcpIncoming},
};

#[derive(Clone, Default)]
pub(super) struct Collector(Arc<Mutex<Vec<Span>>>);

impl Collector {
    /// A process has one exporter, so the collector runs on a thread that outlives each test's runtime.
    pub(super) async fn get() -> &'static Self {
        static COLLECTOR: OnceCell<Collector> = OnceCell::const_new();
        let start = async || {
            let (started, collector) = oneshot::channel();
            let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
            std::thread::spawn(move || runtime.block_on(Self::default().serve(started)));
            collector.await.expect("the collector starts")
        };
        COLLECTOR.get_or_init(start).await
    }

    async fn serve(self, started: oneshot::Sender<Self>) {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let endpoint = format!("http://{}", incoming.local_addr().expect("bound"));
        let export = SpanExport { endpoint, service: "test", instance: String::new(), ratio: 1.0 };
        init_spans(export).expect("a valid endpoint");
        let _or_the_test_has_ended = started.send(self.clone());
        let server = Server::builder().add_service(TraceServiceServer::new(self));
        server.serve_with_incoming(incoming).await.expect("it serves");
    }

    pub(super) fn spans_of(&self, trace: u128) -> Vec<Span> {
        self.0.lock().iter().filter(|span| span.trace_id == trace.to_be_bytes()).cloned().collect()
    }
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let scopes = request.into_inner().resource_spans.into_iter().flat_map(|of| of.scope_spans);
        self.0.lock().extend(scopes.flat_map(|scope| scope.spans));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

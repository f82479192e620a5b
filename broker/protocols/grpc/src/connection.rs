//! Serves one connection with HTTP/1.1 or HTTP/2. Its publish, consume and work streams run in the connection's task, because they hand
//! over to it with every message. Any other call may compute for long, and gets a task of its own.

use std::{
    convert::Infallible,
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::{Poll, ready},
};

use futures::{FutureExt, future::select};
use geminga_core::{ClientSocket, config::BrokerLimits};
use geminga_runtime::{
    corked::Corked,
    group::{Group, GroupHandle},
    tasks::Tasks,
    waits::PollOnWake,
};
use hyper::{rt::Executor, service::service_fn};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto::Builder,
};
use parking_lot::Mutex;
use tokio::task::coop::unconstrained;
use tokio_util::sync::CancellationToken;

use crate::{
    calls::{BatchCall, Calls},
    charged::{ChargedAnswer, Progress},
    timer::AlarmTimer,
};

/// Largest header list of a request, bytes: it comes before the caller is authenticated (S4).
const HEADERS_BYTES_MAX: u32 = 16 * 1024;
/// Streams that HTTP/2 allows beyond the broker's own limit, so that the refusal is a typed one.
const SPARE_STREAMS: u32 = 64;

/// Starts the future of each HTTP/2 request. hyper passes it in right after it has called the service with that request.
#[derive(Clone)]
struct Starter {
    next: Arc<Mutex<Kind>>,
    group: GroupHandle,
    tasks: Tasks,
}

/// The kind of a request.
#[derive(Default)]
enum Kind {
    #[default]
    Call,
    PublishStream,
    Consume {
        stalled: PollOnWake<'static, ()>,
    },
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Starter {
    fn execute(&self, request: F) {
        let kind = std::mem::take(&mut *self.next.lock());
        match kind {
            Kind::Call => {
                self.tasks.spawn("request", request);
            }
            Kind::PublishStream => self.group.add(Box::pin(request)),
            // HTTP/2 resets a stream whose future is dropped, and frees its frames.
            Kind::Consume { stalled } => {
                self.group.add(select(request.boxed(), stalled).map(drop).boxed())
            }
        }
    }
}

/// The connection's task.
pub(crate) async fn open(calls: Arc<Calls>, mut socket: ClientSocket, closing: CancellationToken) {
    let refuse_binary = calls.grpc.as_ref().map(|grpc| grpc.foreign.refuse_binary);
    let first = closing.run_until_cancelled(socket.peek()).await;
    match (first.flatten(), refuse_binary) {
        (Some(0), Some(refuse)) => {
            closing.run_until_cancelled(refuse(socket)).await;
        }
        (Some(_), _) => serve(calls, socket, closing).await,
        (None, _) => {}
    }
}

/// Serves HTTP. After `closing`, or a refusal by a standby, it ends once its last response is sent.
fn serve(calls: Arc<Calls>, socket: ClientSocket, closing: CancellationToken) -> Group {
    let (mut group, next) = (Group::default(), Arc::<Mutex<Kind>>::default());
    let (handle, tasks) = (group.handle(), Tasks::new("grpc connection"));
    let starter = Starter { next: Arc::clone(&next), group: handle, tasks };
    let builder = builder(starter, &calls.limits);
    let (accepted, socket) = (socket.accepted(), Corked::new(socket));
    let client = accepted.clone();
    let closing = async move {
        closing.run_until_cancelled(client.sent_away()).await;
    };
    let service = service_fn(move |request| {
        let call = BatchCall::of(&request).filter(|_| calls.grpc.is_some());
        let mut progress = None;
        *next.lock() = match call {
            Some(BatchCall::PublishStream) => Kind::PublishStream,
            Some(BatchCall::Consume | BatchCall::Work) => {
                let own = Arc::<Progress>::default();
                progress = Some(Arc::clone(&own));
                let stalled = accepted.clone().relayed_stream_stalled(move || own.position());
                Kind::Consume { stalled: PollOnWake::new(stalled) }
            }
            _ => Kind::Call,
        };
        let unsent = accepted.charge_unsent(0);
        let charged = |answer| ChargedAnswer { answer, unsent, progress };
        let response = Arc::clone(&calls).answer(accepted.clone(), call, request);
        response.map(|response| Ok::<_, Infallible>(response.map(charged))).boxed()
    });
    let http = builder.serve_connection(TokioIo::new(socket.clone()), service).into_owned();
    let (mut http, mut closing) = (Some(Box::pin(http)), PollOnWake::new(closing).fuse());
    group.add(Box::pin(poll_fn(move |context| {
        if let Some(open) = &mut http {
            if Pin::new(&mut closing).poll(context).is_ready() {
                open.as_mut().graceful_shutdown();
            }
            if let Poll::Ready(ended) = open.as_mut().poll(context) {
                if let Err(error) = ended {
                    tracing::debug!(%error, "a connection failed");
                }
                http = None;
            }
        }
        // Busy streams may have used up the task's budget, and must not delay the answers that are ready.
        let uncork = pin!(unconstrained(poll_fn(|context| socket.poll_uncork(context))));
        match ready!(uncork.poll(context)) {
            Ok(()) if http.is_some() => Poll::Pending,
            _ => Poll::Ready(()),
        }
    })));
    group
}

fn builder(starter: Starter, limits: &BrokerLimits) -> Builder<Starter> {
    let streams_max = u32::try_from(limits.streams_per_connection_max).unwrap_or(u32::MAX);
    let mut builder = Builder::new(starter);
    builder.http1().timer(TokioTimer::new());
    builder
        .http2()
        .timer(AlarmTimer)
        .max_frame_size(geminga_proto::HTTP2_FRAME_BYTES_MAX)
        .initial_stream_window_size(limits.receive_window_bytes)
        .initial_connection_window_size(limits.receive_window_bytes)
        .max_send_buf_size(limits.send_buffer_bytes)
        .max_concurrent_streams(streams_max.saturating_add(SPARE_STREAMS))
        .max_local_error_reset_streams(None)
        .keep_alive_interval(limits.keepalive_interval)
        .keep_alive_timeout(limits.keepalive_timeout)
        .max_header_list_size(HEADERS_BYTES_MAX);
    builder
}

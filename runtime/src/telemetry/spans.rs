//! Spans of sampled messages.
//!
//! A span is made only where the message's own context says that its trace is recorded, and only in a process that exports
//! spans (`export.rs`): all others pay one branch. Nothing here ever waits.

use std::sync::OnceLock;

use opentelemetry::{
    Context, KeyValue, SpanId as OtelSpanId, TraceFlags, TraceId as OtelTraceId,
    global::{BoxedSpan, BoxedTracer},
    trace::{
        Link, Span as _, SpanBuilder, SpanContext, SpanKind as OtelKind, Status, TraceContextExt,
        TraceState, Tracer as _,
    },
};

use super::TraceContext;

/// The role of a span, in the terms of the messaging conventions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// Hands messages to a server.
    Producer,
    /// Takes messages from a server.
    Consumer,
    /// Serves another's request.
    Server,
    /// Asks another process.
    Client,
}

/// Makes this process' spans.
pub(super) struct Recorder {
    pub(super) tracer: BoxedTracer,
    /// Traces are recorded whose id has a lower half of at most this.
    pub(super) ids_below: u64,
}

/// Set by the first export that starts.
pub(super) static RECORDER: OnceLock<Recorder> = OnceLock::new();

/// A span under way; it ends, and is exported, when dropped.
#[derive(Debug)]
pub struct MessageSpan {
    span: BoxedSpan,
    context: TraceContext,
}

impl MessageSpan {
    /// Begins a span below `parent`; none if the trace is not recorded, or this process exports nothing. `destination` is
    /// the topic, `operation` one of `send`, `receive`, `process`, `settle`.
    #[must_use]
    pub fn below(
        parent: &TraceContext,
        name: &'static str,
        kind: SpanKind,
        operation: &'static str,
    ) -> Option<Self> {
        Self::start(Some(parent), &[], name, kind, operation)
    }

    /// Begins a span of a trace of its own that points at the spans which sent its messages; none as in [`Self::below`].
    #[must_use]
    pub fn linked_to(
        sent: &TraceContext,
        name: &'static str,
        kind: SpanKind,
        operation: &'static str,
    ) -> Option<Self> {
        // The conventions allow a message's context to be the parent as well, where there is one message: then a whole
        // delivery is one tree.
        Self::start(Some(sent), &[*sent], name, kind, operation)
    }

    fn start(
        parent: Option<&TraceContext>,
        links: &[TraceContext],
        name: &'static str,
        kind: SpanKind,
        operation: &'static str,
    ) -> Option<Self> {
        let recorder = RECORDER.get()?;
        let parent = parent.filter(|p| p.sampled && p.ids().0 as u64 <= recorder.ids_below)?;
        let builder = SpanBuilder::from_name(name)
            .with_kind(match kind {
                SpanKind::Producer => OtelKind::Producer,
                SpanKind::Consumer => OtelKind::Consumer,
                SpanKind::Server => OtelKind::Server,
                SpanKind::Client => OtelKind::Client,
            })
            .with_links(links.iter().map(|link| Link::with_context(remote(link))).collect())
            .with_attributes([
                KeyValue::new("messaging.system", "geminga"),
                KeyValue::new("messaging.operation.type", operation),
            ]);
        let above = Context::new().with_remote_span_context(remote(parent));
        let span = recorder.tracer.build_with_context(builder, &above);
        let own = span.span_context();
        let context = TraceContext::of(
            u128::from_be_bytes(own.trace_id().to_bytes()),
            u64::from_be_bytes(own.span_id().to_bytes()),
            true,
        )?;
        Some(Self { span, context })
    }

    /// The context to hand on, so that the next hop's span is below this one.
    #[must_use]
    pub fn context(&self) -> TraceContext {
        self.context
    }

    /// Adds an attribute.
    pub fn set(&mut self, name: &'static str, value: impl Into<opentelemetry::Value>) {
        self.span.set_attribute(KeyValue::new(name, value));
    }

    /// Says that it failed, and why.
    pub fn failed(&mut self, why: impl Into<String>) {
        self.span.set_status(Status::error(why.into()));
    }
}

fn remote(context: &TraceContext) -> SpanContext {
    let (trace, span) = context.ids();
    let flags = if context.sampled { TraceFlags::SAMPLED } else { TraceFlags::default() };
    SpanContext::new(
        OtelTraceId::from_bytes(trace.to_be_bytes()),
        OtelSpanId::from_bytes(span.to_be_bytes()),
        flags,
        true,
        TraceState::default(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    #[test]
    fn a_process_without_a_collector_makes_no_span() {
        let parent = TraceContext::root(&Random::from_seed(1), true);
        assert!(MessageSpan::below(&parent, "publish", SpanKind::Server, "receive").is_none());
    }
}

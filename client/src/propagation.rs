//! Carries the OpenTelemetry context in a message's W3C headers: `traceparent`, `tracestate` and `baggage`.

use geminga_runtime::telemetry::{MessageSpan, TraceContext};
use opentelemetry::{
    Context, SpanId, TraceFlags, TraceId,
    baggage::{Baggage, BaggageExt},
    trace::{SpanContext, TraceContextExt, TraceState},
};

use crate::record::Record;

const TRACESTATE: &str = "tracestate";
const BAGGAGE: &str = "baggage";
/// Longer headers are ignored. The standard asks for support up to this size.
const HEADER_BYTES_MAX: usize = 8_192;

/// Adds the current context to a message. Headers that the caller has set stay.
pub(crate) fn inject(record: &mut Record) {
    Context::map_current(|context| {
        if context.has_active_span() && record.header(TraceContext::HEADER).is_none() {
            inject_span(context.span().span_context(), record);
        }
        let baggage = context.baggage();
        if !baggage.is_empty() && record.header(BAGGAGE).is_none() {
            record.set_header(BAGGAGE, baggage.to_string());
        }
    });
}

fn inject_span(span: &SpanContext, record: &mut Record) {
    if !span.is_valid() {
        return;
    }
    let (trace, parent, flags) = (span.trace_id(), span.span_id(), u8::from(span.is_sampled()));
    record.set_header(TraceContext::HEADER, format!("00-{trace}-{parent}-{flags:02x}"));
    let state = span.trace_state().header();
    if !state.is_empty() && record.header(TRACESTATE).is_none() {
        record.set_header(TRACESTATE, state);
    }
}

/// The context in which a message was sent, or that of its `process` span. Invalid headers are ignored.
pub(crate) fn extract(record: &Record, process: Option<&MessageSpan>) -> Context {
    let mut context = Context::new();
    if let Some(span) = span_of(record, process) {
        context = context.with_remote_span_context(span);
    }
    let Some(text) = bounded(record, BAGGAGE) else { return context };
    let mut baggage = Baggage::new();
    for member in text.split(',') {
        let (pair, metadata) = member.split_once(';').unwrap_or((member, ""));
        if let Some((name, value)) = pair.split_once('=') {
            baggage.insert_with_metadata(name.trim().to_owned(), unescaped(value.trim()), metadata);
        }
    }
    context.with_baggage(baggage)
}

fn bounded<'a>(record: &'a Record, name: &str) -> Option<&'a str> {
    record.text(name).filter(|text| text.len() <= HEADER_BYTES_MAX)
}

fn span_of(record: &Record, process: Option<&MessageSpan>) -> Option<SpanContext> {
    let sent = TraceContext::parse(record.text(TraceContext::HEADER)?).ok()?;
    let parent = process.map_or(sent, MessageSpan::context);
    let state = bounded(record, TRACESTATE).and_then(|text| text.parse::<TraceState>().ok());
    Some(SpanContext::new(
        TraceId::from_hex(&parent.trace_id.to_string()).ok()?,
        SpanId::from_hex(&parent.span_id.to_string()).ok()?,
        TraceFlags::default().with_sampled(parent.sampled),
        true,
        state.unwrap_or_default(),
    ))
}

/// Undoes percent-encoding.
fn unescaped(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let byte = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend_from_slice(&part.as_bytes()[if byte.is_some() { 2 } else { 0 }..]);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-0bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn a_context_passes_from_one_message_to_the_next_and_replaces_no_header() {
        let first = Record::new("first")
            .with_header("traceparent", PARENT)
            .with_header(TRACESTATE, "vendor=1")
            .with_header(BAGGAGE, "user=J%C3%BC%2C%25;private");
        let context = extract(&first, None);
        assert_eq!(context.baggage().get("user").map(|value| value.as_str()), Some("Jü,%"));
        let _current = context.attach();
        let (mut next, mut own) = (Record::new(""), Record::new("").with_header(BAGGAGE, "a=b"));
        inject(&mut next);
        inject(&mut own);
        assert_eq!(next.headers, first.headers);
        assert_eq!(own.text(BAGGAGE), Some("a=b"));
    }

    #[test]
    fn invalid_headers_are_ignored() {
        let first = Record::new("").with_header("traceparent", "00-x");
        let _current = extract(&first.with_header(BAGGAGE, ",;=,=%é%,a"), None).attach();
        let mut next = Record::new("");
        inject(&mut next);
        assert!(next.headers.is_empty());
    }
}

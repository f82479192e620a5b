//! The span and the metrics of a publish.

use std::sync::atomic::{AtomicU64, Ordering};

use opentelemetry_proto::tonic::common::v1::any_value::Value as Attribute;

use super::{collector::Collector, *};

/// The id of the producer's span.
const SENDER: u64 = 0x5e4d;

/// All tests of the process share the collector, so each message has a trace of its own.
fn new_trace() -> u128 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed).into()
}

pub(super) async fn a_sampled_publish_has_one_span_and_is_counted_once_also_when_relayed<
    A: Adapter,
>() {
    let collector = Collector::get().await;
    let (pair, segments) = two_brokers::<A>(|_| {}).await;
    let mut client = admin::<A>(pair.cluster.broker()).await;
    let traces = segments.map(|segment| (segment, new_trace(), new_trace()));
    for (segment, unsampled, sampled) in traces {
        for (trace, flags) in [(unsampled, "00"), (sampled, "01")] {
            let traceparent = format!("00-{trace:032x}-{SENDER:016x}-{flags}");
            let message = Message { value: "ten bytes.", traceparent: Some(&traceparent) };
            client.send(segment, message).await.expect("sent");
            client.receipt().await.expect("stored");
        }
    }
    let counted = |name| metric(&pair.cluster, name);
    assert_eq!(["publish_messages_total", "publish_duration_seconds_count"].map(counted), [4, 4]);
    assert!(counted("publish_bytes_total") >= 40);

    // Spans are exported in the order in which they end.
    let (_, _, last) = traces[1];
    until("the last span is exported", async || collector.spans_of(last).pop()).await;
    for (segment, unsampled, sampled) in traces {
        assert_eq!(collector.spans_of(unsampled), []);
        let spans = collector.spans_of(sampled);
        let [span] = &spans[..] else { panic!("not one span: {spans:?}") };
        assert_eq!((&*span.name, &span.parent_span_id[..]), ("publish", &SENDER.to_be_bytes()[..]));
        for (key, expected) in [
            ("messaging.destination.name", Attribute::StringValue(segment.topic.into())),
            ("messaging.destination.partition.id", Attribute::IntValue(segment.number.into())),
            ("messaging.batch.message_count", Attribute::IntValue(1)),
        ] {
            let found = span.attributes.iter().find(|attribute| attribute.key == key);
            assert_eq!(found.and_then(|found| found.value.clone()?.value), Some(expected), "{key}");
        }
    }
}

//! The metrics, as the global meter provider gets them.

use std::sync::{Arc, Once};

use futures::StreamExt;
use geminga_client::{
    CancellationToken, Message, Reason, Received,
    opentelemetry::{
        InstrumentationScope, KeyValue, global,
        metrics::{
            AsyncInstrument, AsyncInstrumentBuilder, Callback, Counter, Histogram,
            HistogramBuilder, InstrumentBuilder, InstrumentProvider, Meter, MeterProvider,
            ObservableUpDownCounter, SyncInstrument,
        },
    },
};
use geminga_proto::{
    FEATURE_LEVEL,
    v1::{ConsumeOpened, consume_frame::Frame},
};
use geminga_scripted::{Server, delivery, soon};
use parking_lot::Mutex;

/// Only these topics are recorded, so the provider costs the other tests no allocation.
const MEASURED: &str = "public/default/measured-";

/// Each measurement: its instrument, its attributes as `key=value`, and its value, which is 1 for a duration.
static SEEN: Mutex<Vec<(String, Vec<String>, u64)>> = Mutex::new(Vec::new());
static CALLBACKS: Mutex<Vec<(String, Callback<i64>)>> = Mutex::new(Vec::new());

struct Instrument(String);

impl Instrument {
    fn note(&self, value: u64, attributes: &[KeyValue]) {
        if attributes.iter().any(|it| it.value.as_str().starts_with(MEASURED)) {
            let shown = attributes.iter().map(|it| format!("{}={}", it.key, it.value)).collect();
            SEEN.lock().push((self.0.clone(), shown, value));
        }
    }
}

impl SyncInstrument<u64> for Instrument {
    fn measure(&self, value: u64, attributes: &[KeyValue]) {
        self.note(value, attributes);
    }
}

impl SyncInstrument<f64> for Instrument {
    fn measure(&self, _seconds: f64, attributes: &[KeyValue]) {
        self.note(1, attributes);
    }
}

impl AsyncInstrument<i64> for Instrument {
    fn observe(&self, value: i64, attributes: &[KeyValue]) {
        self.note(value.cast_unsigned(), attributes);
    }
}

struct Provider;

impl MeterProvider for Provider {
    fn meter_with_scope(&self, scope: InstrumentationScope) -> Meter {
        assert_eq!(scope.name(), "geminga");
        Meter::new(Arc::new(Self))
    }
}

impl InstrumentProvider for Provider {
    fn u64_counter(&self, builder: InstrumentBuilder<'_, Counter<u64>>) -> Counter<u64> {
        Counter::new(Arc::new(Instrument(builder.name.to_string())))
    }

    fn f64_histogram(&self, builder: HistogramBuilder<'_, Histogram<f64>>) -> Histogram<f64> {
        Histogram::new(Arc::new(Instrument(builder.name.to_string())))
    }

    fn i64_observable_up_down_counter(
        &self,
        builder: AsyncInstrumentBuilder<'_, ObservableUpDownCounter<i64>, i64>,
    ) -> ObservableUpDownCounter<i64> {
        let name = builder.name.to_string();
        CALLBACKS.lock().extend(builder.callbacks.into_iter().map(|it| (name.clone(), it)));
        ObservableUpDownCounter::new()
    }
}

fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| global::set_meter_provider(Provider));
}

/// Removes an instrument's measurements that have these attributes, and returns their sum.
fn take(instrument: &str, wanted: &[&str]) -> u64 {
    for (name, callback) in CALLBACKS.lock().iter().filter(|(name, _)| name == instrument) {
        callback(&Instrument(name.clone()));
    }
    let mut seen = SEEN.lock();
    let found = seen.extract_if(.., |(name, attributes, _)| {
        name == instrument && wanted.iter().all(|one| attributes.iter().any(|it| it == one))
    });
    found.map(|(.., value)| value).sum()
}

#[tokio::test]
async fn a_producer_records_its_messages_retries_and_buffer() {
    const SENT: &str = "messaging.client.sent.messages";
    const TOPIC: &str = "messaging.destination.name=public/default/measured-out";
    install();
    let server = Server::start().await;
    let builder = server.client().await.producer("measured-out").memory_bytes(9_000);
    let producer = soon(builder.build()).await.expect("a layout");
    let first = producer.send(Message::new("a")).await.expect("taken");
    let second = producer.send(Message::new("b")).await.expect("taken");
    let mut call = server.publish_from(0).await;
    let batch = call.batch().await;
    assert!(take("geminga.client.buffer.usage", &[TOPIC]) > 0);
    assert_eq!(take("geminga.client.buffer.limit", &[TOPIC]), 9_000);
    call.refuse(&batch, Reason::Busy, 0).await;
    let again = call.batch().await;
    call.receipt(&again, 0).await;
    soon(first).await.and(soon(second).await).expect("stored");
    assert_eq!(take("geminga.client.retries", &[TOPIC, "error.type=BUSY"]), 1);
    let send = [TOPIC, "messaging.system=geminga", "messaging.operation.type=send"];
    assert_eq!((take(SENT, &send), take("messaging.client.operation.duration", &send)), (2, 1));
    assert_eq!(take("geminga.client.buffer.usage", &[TOPIC]), 0);

    producer.send(Message::new(vec![0_u8; 6 << 20])).await.expect_err("too large");
    assert_eq!(take(SENT, &[TOPIC, "error.type=MESSAGE_TOO_LARGE"]), 1);
    drop(producer);
    assert_eq!(take("geminga.client.buffer.limit", &[TOPIC]), 0);
}

#[tokio::test]
async fn a_consumer_records_its_messages_settles_and_handlers() {
    const SUBSCRIPTION: &str = "messaging.destination.subscription.name=s";
    install();
    let server = Server::start().await;
    let client = server.client().await;
    let answer = async {
        let mut call = server.consume().await;
        call.opened_as(ConsumeOpened { feature_level: FEATURE_LEVEL, ..Default::default() }).await;
        call.credit().await;
        call
    };
    let (consumer, mut call) =
        tokio::join!(soon(client.consumer("measured-in", "s").build()), answer);
    let mut consumer = consumer.expect("it opened");
    call.deliver(delivery(0, 2, "h")).await;
    let _first = soon(consumer.next()).await.expect("a message").expect("a message");
    let second = soon(consumer.next()).await.expect("a message").expect("a message");
    assert_eq!(take("messaging.client.consumed.messages", &[SUBSCRIPTION]), 2);
    let confirm = async {
        let settle = call.settle().await;
        call.settled(&settle, 2).await;
    };
    assert_eq!(tokio::join!(soon(second.accept_up_to()), confirm).0, Ok(()));
    let settle = [SUBSCRIPTION, "messaging.operation.type=settle"];
    assert_eq!(take("messaging.client.operation.duration", &settle), 1);

    let stop = CancellationToken::new();
    let pool = consumer.run(1, stop.clone(), move |_: Received| {
        stop.cancel();
        std::future::ready(Err::<(), _>("no"))
    });
    let script = async move {
        call.deliver(delivery(2, 1, "h")).await;
        let settle = call.settle().await;
        call.settled(&settle, 2).await;
        while !matches!(soon(call.next()).await.expect("a leave"), Frame::Leave(_)) {}
    };
    assert_eq!(tokio::join!(soon(pool), script).0, Ok(()));
    assert_eq!(take("messaging.process.duration", &[SUBSCRIPTION, "error.type=handler"]), 1);
}

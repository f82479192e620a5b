//! Metrics by OpenTelemetry's conventions for messaging, through the global meter provider at the time an operation is prepared.

mod buffers;

use std::sync::Arc;

use opentelemetry::{
    KeyValue, global,
    metrics::{Counter, Histogram, Meter},
};
use tokio::time::Instant;

pub(crate) use self::buffers::ObservedBuffer;
use crate::error::Error;

const SCOPE: &str = "geminga";
/// The conventions' buckets, in seconds.
const BUCKETS: [f64; 14] =
    [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0];
const OPERATION_DURATION: &str = "messaging.client.operation.duration";

/// The instruments and attributes of one kind of operation on a topic. Recording a success allocates nothing.
#[derive(Clone, Debug)]
pub(crate) struct Operation(Arc<Prepared>);

#[derive(Debug)]
struct Prepared {
    messages: Option<Counter<u64>>,
    duration: Histogram<f64>,
    retries: Counter<u64>,
    attributes: Vec<KeyValue>,
}

impl Operation {
    pub(crate) fn send(topic: &str) -> Self {
        Self::new("send", (topic, ""), Some("messaging.client.sent.messages"), OPERATION_DURATION)
    }

    /// A reader's subscription is empty.
    pub(crate) fn receive(topic: &str, subscription: &str) -> Self {
        let messages = Some("messaging.client.consumed.messages");
        Self::new("receive", (topic, subscription), messages, OPERATION_DURATION)
    }

    pub(crate) fn process(topic: &str, subscription: &str) -> Self {
        Self::new("process", (topic, subscription), None, "messaging.process.duration")
    }

    pub(crate) fn settle(topic: &str, subscription: &str) -> Self {
        Self::new("settle", (topic, subscription), None, OPERATION_DURATION)
    }

    fn new(
        name: &'static str,
        (topic, subscription): (&str, &str),
        messages: Option<&'static str>,
        duration: &'static str,
    ) -> Self {
        let mut attributes = attributes_of(topic);
        attributes.push(KeyValue::new("messaging.operation.name", name));
        attributes.push(KeyValue::new("messaging.operation.type", name));
        if !subscription.is_empty() {
            let key = "messaging.destination.subscription.name";
            attributes.push(KeyValue::new(key, subscription.to_owned()));
        }
        let meter: Meter = global::meter(SCOPE);
        let duration = meter.f64_histogram(duration).with_unit("s");
        Self(Arc::new(Prepared {
            messages: messages.map(|name| meter.u64_counter(name).with_unit("{message}").build()),
            duration: duration.with_boundaries(BUCKETS.to_vec()).build(),
            retries: meter.u64_counter("geminga.client.retries").with_unit("{retry}").build(),
            attributes,
        }))
    }

    /// `failure` is the value of `error.type`.
    pub(crate) fn count(&self, messages: usize, failure: Option<&'static str>) {
        if let Some(counter) = &self.0.messages {
            self.with_attributes(failure, |attributes| counter.add(messages as u64, attributes));
        }
    }

    /// Records an operation that ends now.
    pub(crate) fn time(&self, since: Instant, failure: Option<&'static str>) {
        let seconds = since.elapsed().as_secs_f64();
        self.with_attributes(failure, |attributes| self.0.duration.record(seconds, attributes));
    }

    pub(crate) fn on_retry(&self, cause: &Error) {
        self.with_attributes(Some(type_of(cause)), |attributes| self.0.retries.add(1, attributes));
    }

    fn with_attributes(&self, failure: Option<&'static str>, record: impl FnOnce(&[KeyValue])) {
        let Some(failure) = failure else { return record(&self.0.attributes) };
        let mut attributes = self.0.attributes.clone();
        attributes.push(KeyValue::new("error.type", failure));
        record(&attributes);
    }
}

/// Counts the messages of a delivery, to record them together.
#[derive(Debug)]
pub(crate) struct Tally {
    pub(crate) operation: Operation,
    pub(crate) messages: usize,
}

impl Tally {
    pub(crate) fn record(&mut self) {
        if self.messages > 0 {
            self.operation.count(std::mem::take(&mut self.messages), None);
        }
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        self.record();
    }
}

fn attributes_of(topic: &str) -> Vec<KeyValue> {
    vec![
        KeyValue::new("messaging.system", "geminga"),
        KeyValue::new("messaging.destination.name", topic.to_owned()),
    ]
}

/// The value of `error.type`: a refusal's reason, or else the error's kind.
pub(crate) fn type_of(error: &Error) -> &'static str {
    match error {
        Error::Refused(refused) => refused.reason.as_str(),
        Error::Unavailable(_) => "unavailable",
        Error::NotSent { .. } => "not_sent",
        Error::Indeterminate(_) => "indeterminate",
        Error::NotHeld(_) => "not_held",
        Error::Closed => "closed",
        Error::Damaged(_) => "damaged",
    }
}

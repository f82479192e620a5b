//! The observed sizes of producers' buffers. A callback cannot be removed from a provider, so one pair serves all producers.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use geminga_runtime::budget::ByteBudget;
use opentelemetry::{
    global,
    metrics::{AsyncInstrument, MeterProvider},
};
use parking_lot::Mutex;

use super::{SCOPE, attributes_of};

struct Buffers {
    /// The topic and the budget of each producer.
    by_number: BTreeMap<u64, (String, ByteBudget)>,
    count: u64,
}

static BUFFERS: Mutex<Buffers> = Mutex::new(Buffers { by_number: BTreeMap::new(), count: 0 });
/// The last provider that has got the callbacks. They never take this lock.
static PROVIDER: Mutex<Option<Weak<dyn MeterProvider + Send + Sync>>> = Mutex::new(None);

/// A buffer is observed until this is dropped.
#[derive(Debug)]
pub(crate) struct ObservedBuffer(u64);

impl ObservedBuffer {
    pub(crate) fn new(topic: String, budget: ByteBudget) -> Self {
        register();
        let mut buffers = BUFFERS.lock();
        buffers.count += 1;
        let number = buffers.count;
        buffers.by_number.insert(number, (topic, budget));
        Self(number)
    }
}

impl Drop for ObservedBuffer {
    fn drop(&mut self) {
        BUFFERS.lock().by_number.remove(&self.0);
    }
}

/// Gives the global provider the callbacks, unless it has them.
fn register() {
    let mut last = PROVIDER.lock();
    let provider = global::meter_provider();
    let present = Arc::downgrade(&provider);
    if last.as_ref().is_some_and(|last| last.ptr_eq(&present)) {
        return;
    }
    *last = Some(present);
    let meter = provider.meter(SCOPE);
    let add = |name: &'static str, bytes: fn(&ByteBudget) -> u64| {
        let builder = meter.i64_observable_up_down_counter(name).with_unit("By");
        builder.with_callback(move |observer| observe(observer, bytes)).build()
    };
    add("geminga.client.buffer.usage", ByteBudget::in_use);
    add("geminga.client.buffer.limit", ByteBudget::total);
}

/// Reports the sum of each topic's producers.
fn observe(observer: &dyn AsyncInstrument<i64>, bytes: fn(&ByteBudget) -> u64) {
    let mut sums = BTreeMap::<String, u64>::new();
    for (topic, budget) in BUFFERS.lock().by_number.values() {
        *sums.entry(topic.clone()).or_default() += bytes(budget);
    }
    for (topic, sum) in sums {
        observer.observe(sum.cast_signed(), &attributes_of(&topic));
    }
}

//! The behaviour that every protocol must have: grants, limits, overload, drain, absences, relay and tracing, and the same messages and retention
//! as every other protocol on a topic.
//!
//! A protocol joins with one type that implements [`Adapter`] and [`Application`], and one line in `protocols!` below. The tests
//! of its own features, and of its exact error codes, stay in its own module.

mod absence;
pub(crate) mod application;
mod clients;
mod collector;
mod drain;
mod grants;
mod grpc;
mod history;
mod limits;
mod matrix;
mod model;
mod oracle;
mod overload;
mod relay;
mod rest;
mod retention;
mod rules;
mod spans;
pub(crate) mod standby;
mod totals;

use std::{panic::AssertUnwindSafe, time::Duration};

use futures::FutureExt;
use geminga_broker::{Broker, BrokerConfig};
use geminga_proto::{
    admin::v1::SetPoliciesRequest,
    reason::{Reason, Retry},
    v1::Policies,
};
use serde_json::Value;
use tempfile::NamedTempFile;
use tokio::time::{sleep, timeout};

use self::application::{Application, Seen, Sent, Subscription};
use crate::{
    access::{ADMIN_TOKEN, on},
    harness::{Client, Cluster, Pair, Settings, TIMEOUT},
};

/// Declares every test of the suite for one adapter, in a module of this name.
macro_rules! suite {
    ($name:ident, $adapter:ty) => {
        suite! { $name, $adapter:
            grants::missing_and_wrong_credentials_are_refused_and_counted,
            grants::each_action_needs_its_grant,
            grants::a_revoked_grant_or_token_ends_access_on_an_open_connection,
            grants::changes_and_denials_are_audited,
            grants::logins_and_reads_are_audited_only_on_request_and_without_repeats,
            limits::all_listeners_share_one_connection_limit,
            limits::a_tenant_at_its_share_of_connections_leaves_some_to_the_next,
            limits::a_tenant_that_leaks_clients_is_refused_while_its_old_ones_others_and_admins_go_on,
            limits::a_tenant_that_is_ahead_of_another_has_one_publish_in_flight,
            limits::a_tenant_whose_publishes_fill_the_budgets_does_not_hold_up_another,
            limits::a_publish_rate_slows_a_producer_down_and_loses_nothing,
            limits::a_publish_rate_of_zero_stores_nothing_until_it_is_removed,
            limits::an_oversized_message_is_refused_and_the_connection_goes_on,
            overload::many_throttled_publishers_are_held_back_while_others_go_on,
            overload::messages_larger_than_their_parts_pass_during_the_alarm,
            overload::stalled_consumers_are_charged_and_are_closed_during_the_alarm,
            overload::publishers_at_a_backlog_quota_leave_the_budget_to_other_topics,
            drain::a_stopping_owner_finishes_an_accepted_publish_and_sends_its_client_on,
            drain::a_stopping_broker_finishes_a_publish_that_it_relays,
            absence::a_request_that_waited_while_its_broker_was_paused_changes_nothing,
            absence::a_broker_without_the_store_steps_aside_for_another_and_returns,
            relay::every_broker_serves_every_segment,
            relay::the_owner_checks_the_grants_of_the_caller,
            clients::a_client_is_listed_once_where_it_is_connected_until_an_admin_ends_it,
            clients::the_holder_of_a_message_is_found_behind_a_relay,
            spans::a_sampled_publish_has_one_span_and_is_counted_once_also_when_relayed,
            standby::a_standby_refuses_old_and_new_clients_until_it_is_writable_again,
            totals::a_tenant_at_its_totals_is_refused_and_still_reads,
        }
    };
    ($name:ident, $adapter:ty: $($area:ident::$test:ident,)*) => {
        mod $name {
            $(#[tokio::test]
            async fn $test() {
                Box::pin(super::$area::$test::<$adapter>()).await;
            })*
        }
    };
}

/// Gives each adapter the suite, a [`Protocol`] and a [`Connection`].
macro_rules! protocols {
    ($($name:ident($adapter:ty) in $module:ident,)*) => {
        $(suite!($module, $adapter);)*

        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        enum Protocol {
            $($name,)*
        }

        /// The adapter of any protocol.
        enum Connection {
            $($name(Box<$adapter>),)*
        }

        impl Protocol {
            const ALL: &[Self] = &[$(Self::$name,)*];

            fn configure_all(settings: &mut Settings) {
                $(<$adapter>::configure(&mut settings.broker);)*
            }

            fn default_retention_ms(self) -> u64 {
                [$(<$adapter>::DEFAULT_RETENTION_MS,)*][self as usize]
            }

            fn prefixes_values(self) -> bool {
                [$(<$adapter>::PREFIXES_VALUES,)*][self as usize]
            }

            fn has_groups(self) -> bool {
                [$(<$adapter>::HAS_GROUPS,)*][self as usize]
            }

            fn queue(self) -> Option<&'static str> {
                [$(<$adapter>::QUEUE,)*][self as usize]
            }

            fn has_retention_api(self) -> bool {
                [$(<$adapter>::HAS_RETENTION_API,)*][self as usize]
            }

            async fn connect(self, cluster: &Cluster) -> Connection {
                match self {
                    $(Self::$name => {
                        let connected = Box::pin(<$adapter>::connect(cluster.broker(), None)).await;
                        Connection::$name(Box::new(connected.expect("connected")))
                    })*
                }
            }
        }

        /// Awaits a call on the adapter of a connection.
        macro_rules! on_adapter {
            ($connection:expr, $it:ident => $call:expr) => {
                match $connection {
                    $(Connection::$name($it) => Box::pin($call).await,)*
                }
            };
        }
    };
}

protocols! {
    Grpc(crate::protocols::grpc::Grpc) in over_grpc,
    Rest(crate::protocols::rest::Rest) in over_rest,
    Kafka(crate::kafka::adapter::Kafka) in over_kafka,
    Pulsar(crate::pulsar::adapter::Pulsar) in over_pulsar,
    Amqp(crate::amqp::adapter::Amqp) in over_amqp,
    RocketMq(crate::rocketmq::adapter::RocketMq) in over_rocketmq,
    Remoting(crate::remoting::adapter::RocketMq) in over_remoting,
}

impl Protocol {
    /// Each attempt has a connection of its own.
    async fn write(self, cluster: &Cluster, topic: &str, sent: &Sent) -> Result<(), Refused> {
        let attempt = async || {
            let mut connection = self.connect(cluster).await;
            on_adapter!(&mut connection, it => it.write(topic, sent))
        };
        Box::pin(final_answer(attempt)).await
    }

    async fn subscribe(self, cluster: &Cluster, to: &Subscription) -> Connection {
        let attempt = async || {
            let mut connection = self.connect(cluster).await;
            on_adapter!(&mut connection, it => it.subscribe(cluster, to)).map(|()| connection)
        };
        Box::pin(retried(attempt)).await
    }
}

impl Connection {
    async fn create(
        &mut self,
        cluster: &Cluster,
        topic: &str,
        partitions: u32,
    ) -> Result<(), Refused> {
        match partitions {
            1 => on_adapter!(self, it => it.create_topic(topic)),
            _ => on_adapter!(self, it => it.create_partitioned(cluster, topic, partitions)),
        }
    }

    async fn receive(&mut self, from: &Subscription) -> Result<Vec<Seen>, Refused> {
        on_adapter!(self, it => it.receive(from))
    }

    async fn acknowledge(&mut self, from: &Subscription, seen: &Seen) -> Result<(), Refused> {
        on_adapter!(self, it => it.acknowledge(from, seen))
    }

    async fn leave(&mut self) -> Result<(), Refused> {
        on_adapter!(self, it => it.leave())
    }

    async fn unsubscribe(&mut self, cluster: &Cluster, from: &Subscription) -> Result<(), Refused> {
        on_adapter!(self, it => it.unsubscribe(cluster, from))
    }

    async fn retention_ms(&mut self, cluster: &Cluster, topic: &str) -> Result<u64, Refused> {
        on_adapter!(self, it => it.retention_ms(cluster, topic))
    }

    async fn set_retention(
        &mut self,
        cluster: &Cluster,
        scope: &str,
        ms: Option<u64>,
    ) -> Result<(), Refused> {
        on_adapter!(self, it => it.set_retention(cluster, scope, ms))
    }
}

/// One client connection of a protocol. It never reconnects or retries, and asks its broker to relay.
pub(crate) trait Adapter: Sized {
    /// A publisher names a queue, and no segment. Its own broker authorizes and batches the messages, and repeats a batch until
    /// the queue's owner has stored it.
    const ROUTES_TO_QUEUES: bool = false;
    /// Messages that reach the broker together are one publish.
    const JOINS_SENDS: bool = Self::ROUTES_TO_QUEUES;
    /// Only a publish creates a topic, so that grant is checked first.
    const CREATES_BY_PUBLISHING: bool = false;

    /// Turns the protocol's listener on, and derives its own settings from the common ones.
    fn configure(_config: &mut BrokerConfig) {}

    /// Runs once in a new cluster, before the first connection.
    async fn prepare(_cluster: &Cluster) {}

    /// A protocol without a log-in may report bad credentials only at the first request.
    async fn connect(broker: &Broker, token: Option<&str>) -> Result<Self, Refused>;

    /// For a protocol whose receipts have no offsets: names a broker that outlives the connection's own.
    fn look_up_offsets_at(&mut self, _broker: &Broker) {}

    async fn create_topic(&mut self, topic: &str) -> Result<(), Refused>;

    /// Sends one message and does not wait for its receipt.
    async fn send(&mut self, to: Segment, message: Message<'_>) -> Result<(), Refused>;

    /// The offset of the oldest message that was sent and not yet answered.
    async fn receipt(&mut self) -> Result<u64, Refused>;

    /// As [`Self::receipt`], for a test that needs no offset.
    async fn stored(&mut self) -> Result<(), Refused> {
        self.receipt().await.map(drop)
    }

    /// The value of the message at this offset, which exists.
    async fn read(&mut self, from: Segment, offset: u64) -> Result<String, Refused>;

    async fn publish(&mut self, to: Segment, value: &str) -> Result<u64, Refused> {
        self.send(to, Message::of(value)).await?;
        self.receipt().await
    }
}

/// A refusal, as far as every protocol can express it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    Unauthenticated,
    Denied,
    TooLarge,
    /// Nothing was stored, and the client may try again, later or at another broker.
    Retriable,
    /// The broker ended the connection or the stream without an answer. Clients reconnect.
    Closed,
    /// The protocol has no such request.
    Unsupported,
    /// Any other refusal, which a client does not repeat.
    Other(String),
}

impl From<Reason> for Refused {
    fn from(reason: Reason) -> Self {
        match reason {
            Reason::Unauthenticated => Self::Unauthenticated,
            Reason::PermissionDenied | Reason::AccessEnded => Self::Denied,
            Reason::MessageTooLarge => Self::TooLarge,
            _ if reason.retry() == Retry::Safe => Self::Retriable,
            _ => Self::Other(reason.as_str().to_owned()),
        }
    }
}

/// A segment, or partition, of a topic with its full name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) topic: &'static str,
    pub(crate) number: u32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Message<'a> {
    pub(crate) value: &'a str,
    pub(crate) traceparent: Option<&'a str>,
}

impl<'a> Message<'a> {
    fn of(value: &'a str) -> Self {
        Self { value, traceparent: None }
    }
}

const TOPIC: &str = "public/default/t";
const FIRST: Segment = Segment { topic: TOPIC, number: 0 };

fn configure<A: Adapter>(config: &mut BrokerConfig, change: impl FnOnce(&mut BrokerConfig)) {
    on(config);
    change(config);
    A::configure(config);
}

/// One broker with access control, and the topic with one segment.
async fn one_broker<A: Adapter>(change: impl FnOnce(&mut BrokerConfig)) -> Cluster {
    let cluster = Cluster::start_with(|config| configure::<A>(config, change)).await;
    A::prepare(&cluster).await;
    cluster.client().await.topic(TOPIC, 1).await;
    cluster
}

/// Two brokers with access control, and a segment for each: that of `broker-0`, then that of `broker-1`.
async fn two_brokers<A: Adapter>(change: impl Fn(&mut BrokerConfig)) -> (Pair, [Segment; 2]) {
    let pair = Pair::start(|config| {
        // No test here waits for a lease to expire.
        config.lease_ttl = TIMEOUT;
        configure::<A>(config, &change);
    })
    .await;
    A::prepare(&pair.cluster).await;
    let client = pair.cluster.client().await;
    client.topic(TOPIC, 32).await;
    if A::ROUTES_TO_QUEUES {
        return (pair, [queue_at(&client, "broker-0").await, queue_at(&client, "broker-1").await]);
    }
    let placed = client.placed(TOPIC).await;
    let segments = ["broker-0", "broker-1"].map(|broker| {
        let number = placed.iter().position(|id| id == broker).expect("it has a share");
        Segment { topic: TOPIC, number: number as u32 }
    });
    (pair, segments)
}

/// Creates topics of one segment until one is placed on this broker.
async fn queue_at(client: &Client, broker: &str) -> Segment {
    for attempt in 0..100 {
        let topic = format!("{TOPIC}{}{attempt}", broker.trim_start_matches("broker"));
        client.topic(&topic, 1).await;
        if client.placed(&topic).await == [broker] {
            return Segment { topic: topic.leak(), number: 0 };
        }
    }
    panic!("{broker} has no share");
}

async fn connected<A: Adapter>(broker: &Broker, token: &str) -> A {
    A::connect(broker, Some(token)).await.expect("the token is accepted")
}

async fn admin<A: Adapter>(broker: &Broker) -> A {
    connected(broker, ADMIN_TOKEN).await
}

/// Opens a connection and publishes one message on it.
async fn connect_and_publish<A: Adapter>(
    broker: &Broker,
    token: Option<&str>,
    to: Segment,
) -> Result<A, Refused> {
    let mut client = A::connect(broker, token).await?;
    client.send(to, Message::of("x")).await?;
    client.stored().await?;
    Ok(client)
}

/// Repeats an attempt until it has a result.
async fn until<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    until_ok(async || attempt().await.ok_or_else(|| what.to_owned())).await
}

/// As [`until`], but the attempt says what is still missing.
async fn until_ok<T>(mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    let mut missing = "an answer".to_owned();
    let repeat = async {
        loop {
            match attempt().await {
                Ok(result) => return result,
                Err(what) => missing = what,
            }
            sleep(Duration::from_millis(5)).await;
        }
    };
    let ended = timeout(TIMEOUT, repeat).await;
    ended.unwrap_or_else(|_| panic!("never: {missing}"))
}

/// Repeats a request while its refusal is retriable, as a client does.
async fn final_answer<T>(
    mut request: impl AsyncFnMut() -> Result<T, Refused>,
) -> Result<T, Refused> {
    let last = until("a final answer", async || match request().await {
        Err(Refused::Retriable) => None,
        last => Some(last),
    });
    last.await
}

/// As [`final_answer`], for a request that must succeed.
pub(crate) async fn retried<T>(request: impl AsyncFnMut() -> Result<T, Refused>) -> T {
    final_answer(request).await.expect("the request succeeds")
}

/// Turns a panic or a hang into an error, so that the test can go on or say more.
async fn caught<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, String> {
    let ended = timeout(limit, AssertUnwindSafe(work).catch_unwind()).await;
    ended.map_err(|_| "it never ends".to_owned())?.map_err(|panic| {
        let literal = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
        literal.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
    })
}

async fn set_policies(cluster: &Cluster, scope: &str, policies: Policies, unset: &[&str]) {
    let unset = unset.iter().map(|name| (*name).into()).collect();
    let request = SetPoliciesRequest { scope: scope.into(), policies: Some(policies), unset };
    cluster.client().await.admin().set_policies(request).await.expect("set");
}

/// The sum, over all brokers, of the samples that begin with `geminga_broker_` and this prefix.
fn metric(cluster: &Cluster, prefix: &str) -> u64 {
    cluster.metric(&format!("geminga_broker_{prefix}"))
}

/// Waits for a line of the audit log that has all fields of `wanted`.
async fn audited(log: &NamedTempFile, wanted: Value) {
    let fields = wanted.as_object().expect("an object");
    let matches = |line: &Value| fields.iter().all(|(name, value)| line[name] == *value);
    until(&format!("the audit log has {wanted}"), async || {
        let text = std::fs::read_to_string(log.path()).expect("readable");
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).find(matches)
    })
    .await;
}

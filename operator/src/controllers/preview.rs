//! A dry run of a controller: observes and plans as a reconciliation does, but applies nothing.

use geminga_runtime::{boxed, clock::SharedClock, random::Random};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{
    Client,
    runtime::events::{Recorder, Reporter},
};
use serde_json::Value;

use super::{
    context::{Address, Context, Error, Turns},
    cycle::{Controlled, Planned},
    marks::Marks,
};
use crate::{
    crd::{
        AmqpBinding, AmqpExchange, AmqpPolicy, AmqpQueue, BookiePool, ClusterKind, ClusterRef,
        Condition, GemingaAccess, GemingaCluster, GemingaClusterSpec, GemingaConnection, Grant,
        Mirror, Principal, Schema, StatusReport, Subscription, Tenant, Topic, TopicNamespace,
    },
    metrics::Metrics,
    server::SharedServers,
};

/// The planned steps, and the conditions that would result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    /// In order, a sentence each.
    pub actions: Vec<String>,
    /// As it would be once all of them had succeeded.
    pub report: StatusReport,
}

/// Makes previews with the rights of its `client`.
#[derive(Clone)]
pub struct Previewer(Context);

macro_rules! objects {
    ($($kind:ident),*) => {
        /// An object of any of our kinds.
        #[derive(Clone, Debug)]
        pub enum Object {
            $(
                #[doc = concat!("A ", stringify!($kind), ".")]
                $kind(Box<$kind>),
            )*
        }

        impl Object {
            /// Reads one; none: a kind that is not ours.
            ///
            /// # Errors
            /// A field that is missing, unknown to its type, or of another type.
            pub fn parse(kind: &str, object: Value) -> Result<Option<Self>, serde_json::Error> {
                Ok(match kind {
                    $(stringify!($kind) => Some(Self::$kind(serde_json::from_value(object)?)),)*
                    _ => None,
                })
            }

            /// As the API names it.
            #[must_use]
            pub fn kind(&self) -> &'static str {
                match self { $(Self::$kind(_) => stringify!($kind),)* }
            }

            /// Name, namespace, generation, annotations.
            #[must_use]
            pub fn meta(&self) -> &ObjectMeta {
                match self { $(Self::$kind(object) => &object.metadata,)* }
            }

            /// The conditions in its status.
            #[must_use]
            pub fn conditions(&self) -> &[Condition] {
                match self {
                    $(Self::$kind(object) => {
                        object.status.as_ref().map_or(&[], |status| &status.conditions)
                    })*
                }
            }
        }

        impl Previewer {
            /// A preview of one object, stored or not. `cluster`: the spec of the pool's cluster in place of the stored one.
            ///
            /// # Errors
            /// A read failed, or a Geminga server refused. Nothing was changed.
            #[boxed]
            pub async fn preview(
                &self,
                object: &Object,
                cluster: Option<&GemingaClusterSpec>,
            ) -> Result<Preview, Error> {
                match object {
                    Object::BookiePool(pool) => {
                        let marks = Marks::of(&pool.metadata);
                        Ok(pool.plan_in(cluster, &marks, &self.0).await?.into())
                    }
                    $(
                        #[allow(unreachable_patterns, reason = "pools have their own arm")]
                        Object::$kind(object) => {
                            let marks = Marks::of(&object.metadata);
                            Ok(object.plan(&marks, &self.0).await?.into())
                        }
                    )*
                }
            }
        }
    };
}

objects!(
    GemingaCluster,
    BookiePool,
    GemingaConnection,
    Tenant,
    TopicNamespace,
    Topic,
    Subscription,
    Schema,
    Grant,
    Principal,
    GemingaAccess,
    AmqpPolicy,
    AmqpExchange,
    AmqpQueue,
    AmqpBinding,
    Mirror
);

impl<A: std::fmt::Display, S> From<Planned<A, S>> for Preview {
    fn from(planned: Planned<A, S>) -> Self {
        let actions = planned.actions.iter().map(ToString::to_string).collect();
        Self { actions, report: planned.report }
    }
}

impl Previewer {
    /// Reads by `client`, and asks the servers that `address` and the objects name.
    #[must_use]
    pub fn new(
        client: Client,
        servers: SharedServers,
        address: Address,
        clock: SharedClock,
    ) -> Self {
        let reporter = Reporter { controller: "geminga-preview".into(), instance: None };
        let recorder = Recorder::new(client.clone(), reporter); // a preview writes no events
        let metrics = Metrics::default();
        let resync = std::time::Duration::MAX;
        let (random, turns) = (Random::from_os(), Turns::default());
        Self(Context { client, servers, address, clock, random, turns, recorder, metrics, resync })
    }

    /// Asks the brokers of a GemingaCluster as a preview does.
    ///
    /// # Errors
    /// Why they tell nothing.
    #[boxed]
    pub async fn ask(&self, namespace: &str, name: &str) -> Result<(), Error> {
        let cluster = ClusterRef { kind: ClusterKind::GemingaCluster, name: name.to_owned() };
        self.0.reach(namespace, &cluster).await?.server()?.cluster().await?;
        Ok(())
    }
}

//! A Geminga cluster whose answers the test chooses, and an operator in this process that asks it.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use geminga_operator::{
    access_rule::Rule,
    controllers::context::Address,
    crd::PolicyValues,
    metrics::Metrics,
    operator::{OperatorConfig, OperatorParts, run},
    server::{
        BookieFacts, ClusterFacts, DrainFacts, Server, ServerError, Servers, SharedServers, Way,
    },
    server_resource::{Found, KafkaConfig, ServerResource},
    server_schema::{SchemaSeen, SchemaState, SchemaWish},
};
use geminga_proto::{access::Principal, admin::v1 as pb};
use geminga_runtime::{clock::SystemClock, random::Random, secret::Secret, tasks::Tasks, watch};
use tokio_util::sync::CancellationToken;

use crate::apiserver::{Kubernetes, NAMESPACE};

/// The cluster. Clones share it.
#[derive(Clone)]
pub(crate) struct Scripted(Arc<Mutex<State>>);

struct State {
    /// None if the server does not answer.
    facts: Option<ClusterFacts>,
    policies: PolicyValues,
    calls: Vec<String>,
}

impl Scripted {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(State {
            facts: None,
            policies: PolicyValues::new(),
            calls: Vec::new(),
        })))
    }

    /// Changes the facts that the server reports.
    pub(crate) fn say(&self, change: impl FnOnce(&mut ClusterFacts)) {
        let mut state = self.0.lock().expect("no panic");
        change(
            state
                .facts
                .get_or_insert_with(|| ClusterFacts { id: "c1".into(), ..ClusterFacts::default() }),
        );
    }

    /// Changes the facts about a bookie; an unknown one joins.
    pub(crate) fn bookie(&self, id: &str, change: impl FnOnce(&mut BookieFacts)) {
        self.say(|facts| {
            if !facts.bookies.iter().any(|bookie| bookie.id == id) {
                let joined = BookieFacts { id: id.to_owned(), ..BookieFacts::default() };
                facts.bookies.push(joined);
            }
            let found = facts.bookies.iter_mut().find(|bookie| bookie.id == id);
            change(found.expect("it is there now"));
        });
    }

    /// The changes that the operator has asked for so far.
    pub(crate) fn calls(&self) -> Vec<String> {
        self.0.lock().expect("no panic").calls.clone()
    }

    fn called(&self, call: String) {
        self.0.lock().expect("no panic").calls.push(call);
    }

    /// Starts an operator in this process; it ends when the guard is dropped.
    pub(crate) fn operator(&self, kubernetes: &Kubernetes, id: &str) -> Running {
        Running::start(
            kubernetes,
            id,
            Arc::new(self.clone()),
            Arc::new(|_, name| format!("scripted://{name}")),
        )
    }
}

/// A running operator.
pub(crate) struct Running(CancellationToken, Tasks);

impl Running {
    pub(crate) fn start(
        kubernetes: &Kubernetes,
        id: &str,
        servers: SharedServers,
        address: Address,
    ) -> Self {
        let stop = CancellationToken::new();
        let tasks = Tasks::new("operator");
        let parts = OperatorParts {
            client: kubernetes.operator_client(),
            servers,
            address,
            clock: Arc::new(SystemClock),
            random: Random::from_os(),
            tasks: tasks.child("controllers"),
            metrics: Metrics::default(),
            ready: watch::channel(false).0,
            config: OperatorConfig {
                namespace: Some(NAMESPACE.into()),
                id: id.into(),
                lease_namespace: NAMESPACE.into(),
                lease_name: "geminga-operator".into(),
                // A renewal may take two fifths of this, also on a loaded machine.
                lease_length: std::time::Duration::from_secs(8),
                resync: std::time::Duration::from_millis(300),
            },
        };
        tasks.spawn("operator", run(parts, stop.clone()));
        Self(stop, tasks)
    }

    /// Asks the operator to stop, as SIGTERM does.
    pub(crate) fn terminate(&self) {
        self.0.cancel();
    }

    /// Ends the operator as `kill -9` does: it gives no lease back.
    pub(crate) fn kill(self) {
        self.1.abort();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.cancel();
        self.1.abort();
    }
}

#[async_trait]
impl Servers for Scripted {
    async fn connect(&self, _way: &Way) -> Result<Arc<dyn Server>, ServerError> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Server for Scripted {
    async fn has_rule(&self, rule: &Rule) -> Result<bool, ServerError> {
        let last = self.calls().into_iter().rfind(|call| call.ends_with(&format!(" {rule}")));
        Ok(last.is_some_and(|call| call.starts_with("add ")))
    }

    async fn set_rule(&self, rule: &Rule, present: bool) -> Result<(), ServerError> {
        self.called(format!("{} {rule}", if present { "add" } else { "remove" }));
        Ok(())
    }

    async fn mirrors(&self) -> Result<Vec<pb::Mirror>, ServerError> {
        Err(ServerError::Unreachable("not scripted".into()))
    }

    async fn set_mirror(&self, _: pb::UpdateMirrorRequest, _: bool) -> Result<(), ServerError> {
        Err(ServerError::Unreachable("not scripted".into()))
    }

    async fn configure_kafka(
        &self,
        _: &str,
        _: &KafkaConfig,
        _: &[String],
        _: bool,
    ) -> Result<Vec<String>, ServerError> {
        Err(ServerError::Unreachable("not scripted".into()))
    }

    async fn user(&self, _: &Principal) -> Result<pb::Principal, ServerError> {
        Err(ServerError::Unreachable("not scripted".into()))
    }

    async fn set_user(&self, _: pb::SetUserRequest) -> Result<pb::Principal, ServerError> {
        Err(ServerError::Unreachable("not scripted".into()))
    }

    async fn create_token(&self, _: &Principal) -> Result<Secret, ServerError> {
        Err(ServerError::Unreachable("not scripted".into()))
    }

    async fn schema(&self, _wish: &SchemaWish) -> Result<SchemaSeen, ServerError> {
        Ok(SchemaSeen { settings: PolicyValues::new(), state: SchemaState::New })
    }

    async fn register_schema(&self, wish: &SchemaWish) -> Result<(), ServerError> {
        self.called(format!("register {}", wish.full_name()));
        Ok(())
    }

    async fn configure_subject(&self, wish: &SchemaWish, _: &[String]) -> Result<(), ServerError> {
        self.called(format!("configure {}", wish.full_name()));
        Ok(())
    }

    async fn cluster(&self) -> Result<ClusterFacts, ServerError> {
        let facts = self.0.lock().expect("no panic").facts.clone();
        facts.ok_or_else(|| ServerError::Unreachable("nobody answers".into()))
    }

    async fn drain_bookie(&self, id: &str, cancel: bool) -> Result<(), ServerError> {
        self.called(format!("{} {id}", if cancel { "cancel" } else { "drain" }));
        self.bookie(id, |bookie| {
            bookie.draining = !cancel;
            bookie.drain = (!cancel).then(|| DrainFacts { ledgers_left: 5, ..Default::default() });
        });
        Ok(())
    }

    async fn find(&self, resource: &ServerResource) -> Result<Option<Found>, ServerError> {
        let name = resource.full_name();
        assert!(!name.ends_with("/poison"), "the test wants a panic");
        Ok(None)
    }

    async fn create(&self, resource: &ServerResource) -> Result<(), ServerError> {
        self.called(format!("create {resource}"));
        Ok(())
    }

    async fn update(&self, resource: &ServerResource) -> Result<(), ServerError> {
        self.called(format!("update {resource}"));
        Ok(())
    }

    async fn delete(&self, resource: &ServerResource) -> Result<(), ServerError> {
        self.called(format!("delete {resource}"));
        Ok(())
    }

    async fn policies(&self, _scope: &str) -> Result<PolicyValues, ServerError> {
        Ok(self.0.lock().expect("no panic").policies.clone())
    }

    async fn set_policies(
        &self,
        scope: &str,
        set: &PolicyValues,
        unset: &[String],
    ) -> Result<(), ServerError> {
        self.called(format!("policies of {scope:?}"));
        let mut state = self.0.lock().expect("no panic");
        state.policies.extend(set.clone());
        state.policies.retain(|name, _| !unset.contains(name));
        Ok(())
    }
}

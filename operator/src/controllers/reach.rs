//! Resolves an object to the address and credentials of its server. The service account is always in the object's own namespace.

use std::sync::Arc;

use geminga_runtime::boxed;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::ResourceExt;

use super::context::{Context, Error};
use crate::{
    crd::{
        AUDIENCE, CA_KEY, CLUSTER_ACCOUNT, GemingaCluster, GemingaConnection, Reason, StatusReport,
        TlsMode,
    },
    kubernetes::Namespace,
    server::{Account, Server, ServerError, Way},
    workloads::broker_host,
};

impl Context {
    pub(super) async fn to_cluster(
        &self,
        cluster: &GemingaCluster,
    ) -> Result<Arc<dyn Server>, ServerError> {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        if cluster.spec.stopped {
            return Err(ServerError::Unreachable(format!("cluster {name} is stopped")));
        }
        let mut way = Way::to(&(self.address)(&namespace, &name));
        // While a change is staged, the status says what the brokers have.
        let staged = cluster.status.as_ref().and_then(|status| status.security.as_ref());
        if let Some(tls) =
            staged.and_then(|staged| staged.tls.as_ref()).or(cluster.spec.tls.as_ref())
        {
            // Asked for before it is needed: so no bookie is replaced by one that waits for its certificate.
            let ca = self.ca(&namespace, &tls.ca_config_map).await?;
            let throughout = cluster.status.as_ref().is_some_and(|status| status.tls_throughout);
            if throughout || (staged.is_none() && tls.clients == TlsMode::Require) {
                way.addresses = way.addresses.replace("http://", "https://");
                (way.ca, way.server_name) = (Some(ca), Some(broker_host(&namespace, &name)));
            }
        }
        let audience = match staged.filter(|staged| !staged.audiences.is_empty()) {
            Some(staged) => Some(staged.audiences.join(",")),
            None => cluster.spec.auth.as_ref().map(|auth| auth.audience.clone()),
        };
        way.account =
            audience.map(|audience| Account { namespace, name: CLUSTER_ACCOUNT.into(), audience });
        self.servers.connect(&way).await
    }

    pub(super) async fn to_connection(
        &self,
        connection: &GemingaConnection,
    ) -> Result<Arc<dyn Server>, ServerError> {
        let (namespace, spec) = (connection.namespace().unwrap_or_default(), &connection.spec);
        let mut way = Way::to(&spec.servers.join(","));
        if let Some(map) = &spec.ca_config_map {
            way.ca = Some(self.ca(&namespace, map).await?);
        }
        if spec.service_account.as_deref() == Some(CLUSTER_ACCOUNT) {
            let why = format!(
                "tokens of {CLUSTER_ACCOUNT} are never sent through a connection: name another account"
            );
            return Err(ServerError::Unreachable(why));
        }
        // If the author of the address could choose the audience, they could obtain a token for Kubernetes itself.
        way.account = spec.service_account.clone().map(|name| Account {
            namespace,
            name,
            audience: AUDIENCE.into(),
        });
        self.servers.connect(&way).await
    }

    #[boxed]
    pub(super) async fn secret(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Secret>, Error> {
        match Namespace::new(&self.client, namespace).get::<Secret>(name).await {
            Err(kube::Error::Api(status)) if status.is_forbidden() => {
                let why = format!(
                    "{}. The value secrets of the operator's chart gives it that permission",
                    status.message
                );
                Err(Error::Secret(StatusReport::stalled(false, Reason::ApiRefused, why)))
            }
            found => Ok(found?),
        }
    }

    pub(super) async fn ca(&self, namespace: &str, name: &str) -> Result<String, ServerError> {
        let map = Namespace::new(&self.client, namespace).get::<ConfigMap>(name).await;
        let map = map.map_err(|error| ServerError::Unreachable(Error::from(error).to_string()))?;
        let missing =
            || ServerError::Unreachable(format!("there is no ConfigMap {name} with {CA_KEY}"));
        map.and_then(|map| map.data?.remove(CA_KEY)).ok_or_else(missing)
    }
}

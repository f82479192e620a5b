//! The operator's calls to the Kubernetes API. Every change is a server-side apply under one field manager, except deletions,
//! volume claim expansions, finalizers, Secrets, one annotation of pods, and the scaling of a deleted pool.

use std::future::Future;

use geminga_runtime::{boxed, secret::unguessable};
use http::Response;
use k8s_openapi::{
    NamespaceResourceScope,
    api::core::v1::{PersistentVolumeClaim, Secret},
};
use kube::{
    Api, Client, Config, Resource,
    api::{
        ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams,
        Preconditions, PropagationPolicy,
    },
    client::ClientBuilder,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tower::util::MapFutureLayer;

use crate::{crd::FINALIZER, manifest::Manifest, metrics::Metrics};

/// Under which name our fields are managed.
pub const FIELD_MANAGER: &str = "geminga-operator";

/// The way to the Kubernetes API: of the pod that this runs in, else of KUBECONFIG. Nothing is connected yet.
///
/// # Errors
/// A message that describes the missing configuration.
#[boxed]
pub async fn connect() -> Result<Client, String> {
    connect_counted(&Metrics::default()).await
}

/// As [`connect`]; every answer is counted.
///
/// # Errors
/// A message that describes the missing configuration.
#[boxed]
pub async fn connect_counted(metrics: &Metrics) -> Result<Client, String> {
    let config = Config::infer().await.map_err(|error| error.to_string())?;
    let builder = ClientBuilder::try_from(config).map_err(|error| error.to_string())?;
    let metrics = metrics.clone();
    let counted = MapFutureLayer::new(move |answer| counted(answer, metrics.clone()));
    Ok(builder.with_layer(&counted).build())
}

async fn counted<B, E>(
    answer: impl Future<Output = Result<Response<B>, E>>,
    metrics: Metrics,
) -> Result<Response<B>, E> {
    let answer = answer.await;
    metrics.on_api_answer(answer.as_ref().ok().map(|answer| answer.status().as_u16()));
    answer
}

/// One namespace of a Kubernetes cluster.
#[derive(Clone)]
pub(crate) struct Namespace<'a> {
    client: &'a Client,
    name: &'a str,
}

/// A kind of the operator.
pub(crate) trait Ours:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + std::fmt::Debug
    + DeserializeOwned
{
}

impl<K> Ours for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + DeserializeOwned
{
}

impl<'a> Namespace<'a> {
    pub(crate) fn new(client: &'a Client, name: &'a str) -> Self {
        Self { client, name }
    }

    fn api<K: Ours>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), self.name)
    }

    /// For calls whose answer is not read, so that all kinds share their code.
    fn untyped<K: Ours>(&self) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), self.name, &ApiResource::erase::<K>(&()))
    }

    /// Creates a Secret, or replaces the version that was read: it never overwrites one unseen. Returns the new version.
    pub(crate) async fn write_secret(
        &self,
        secret: &Secret,
        dry_run: bool,
    ) -> kube::Result<String> {
        let params = PostParams { dry_run, field_manager: Some(FIELD_MANAGER.to_owned()) };
        let (api, metadata) = (self.api::<Secret>(), &secret.metadata);
        let written = match (&metadata.name, &metadata.resource_version) {
            (Some(name), Some(_)) => Box::pin(api.replace(name, &params, secret)).await?,
            _ => Box::pin(api.create(&params, secret)).await?,
        };
        Ok(written.metadata.resource_version.unwrap_or_default())
    }

    pub(crate) async fn get<K: Ours>(&self, name: &str) -> kube::Result<Option<K>> {
        self.api::<K>().get_opt(name).await
    }

    pub(crate) async fn list<K: Ours>(&self, selector: &str) -> kube::Result<Vec<K>> {
        Ok(self.api::<K>().list(&ListParams::default().labels(selector)).await?.items)
    }

    /// An object as JSON, also with fields that are newer than our types; none if it is not there.
    pub(crate) async fn live<K: Ours>(&self, name: &str) -> kube::Result<Option<Value>> {
        let found = self.dynamic(&K::api_version(&()), &K::kind(&())).get_opt(name).await?;
        found.map(|found| serde_json::to_value(found).map_err(kube::Error::SerdeError)).transpose()
    }

    /// Server-side apply; fields of others that contradict ours are taken over.
    pub(crate) async fn apply(&self, manifest: &Manifest) -> kube::Result<()> {
        let api = self.dynamic(manifest.api_version(), manifest.kind());
        let params = PatchParams::apply(FIELD_MANAGER).force();
        let live = api.patch(manifest.name(), &params, &Patch::Apply(manifest.object())).await?;
        let live = serde_json::to_value(live).map_err(kube::Error::SerdeError)?;
        if let Some(mark) = manifest.admission_mark(&live) {
            api.patch(manifest.name(), &PatchParams::default(), &Patch::Merge(&mark)).await?;
        }
        Ok(())
    }

    fn dynamic(&self, api_version: &str, kind: &str) -> Api<DynamicObject> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let resource = ApiResource {
            group: group.to_owned(),
            version: version.to_owned(),
            api_version: api_version.to_owned(),
            kind: kind.to_owned(),
            plural: format!("{}s", kind.to_lowercase()), // all kinds that we apply
        };
        Api::namespaced_with(self.client.clone(), self.name, &resource)
    }

    /// Replaces the whole status that is ours.
    pub(crate) async fn write_status<K: Ours>(
        &self,
        name: &str,
        status: &impl Serialize,
    ) -> kube::Result<()> {
        self.write_status_of(&ApiResource::erase::<K>(&()), name, status).await
    }

    /// The same for a kind that is chosen at run time.
    pub(crate) async fn write_status_of(
        &self,
        kind: &ApiResource,
        name: &str,
        status: &impl Serialize,
    ) -> kube::Result<()> {
        let api = Api::<DynamicObject>::namespaced_with(self.client.clone(), self.name, kind);
        let object = json!({
            "apiVersion": kind.api_version, "kind": kind.kind,
            "metadata": {"name": name}, "status": status,
        });
        let params = PatchParams::apply(FIELD_MANAGER).force();
        api.patch_status(name, &params, &Patch::Apply(&object)).await.map(drop)
    }

    /// Adds or removes our finalizer; others stay. Refused if the object changed since it was read.
    pub(crate) async fn set_finalizer<K: Ours>(
        &self,
        object: &K,
        present: bool,
    ) -> kube::Result<()> {
        let mut finalizers = object.meta().finalizers.clone().unwrap_or_default();
        finalizers.retain(|name| name != FINALIZER);
        if present {
            finalizers.push(FINALIZER.to_owned());
        }
        let patch = json!({"metadata": {
            "finalizers": finalizers, "resourceVersion": object.meta().resource_version,
        }});
        let name = object.meta().name.clone().unwrap_or_default();
        let patch = Patch::Merge(&patch);
        self.untyped::<K>().patch(&name, &PatchParams::default(), &patch).await.map(drop)
    }

    /// Deletes exactly this object; one that is gone is no error.
    pub(crate) async fn delete<K: Ours>(&self, name: &str, uid: &str) -> kube::Result<()> {
        gone_is_fine(self.api::<K>().delete(name, &only(uid)).await.map(drop))
    }

    /// Deletes exactly this pod, without waiting for its node to confirm that it has stopped.
    pub(crate) async fn force_delete_pod(&self, name: &str, uid: &str) -> kube::Result<()> {
        let pods = self.api::<k8s_openapi::api::core::v1::Pod>();
        gone_is_fine(pods.delete(name, &only(uid).grace_period(0)).await.map(drop))
    }

    /// Sets an annotation of exactly this pod: the API server refuses another uid.
    pub(crate) async fn annotate_pod(
        &self,
        name: &str,
        uid: &str,
        key: &str,
        value: &str,
    ) -> kube::Result<()> {
        let patch = json!({"metadata": {"uid": uid, "annotations": {key: value}}});
        let pods = self.api::<k8s_openapi::api::core::v1::Pod>();
        gone_is_fine(
            pods.patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await.map(drop),
        )
    }

    pub(crate) async fn scale_set(&self, name: &str, replicas: i32) -> kube::Result<()> {
        let patch = json!({"spec": {"replicas": replicas}});
        let sets = self.api::<k8s_openapi::api::apps::v1::StatefulSet>();
        sets.patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await.map(drop)
    }

    /// Deletes a StatefulSet and leaves its pods.
    pub(crate) async fn orphan(&self, name: &str) -> kube::Result<()> {
        let params = DeleteParams {
            propagation_policy: Some(PropagationPolicy::Orphan),
            ..DeleteParams::default()
        };
        let sets = self.api::<k8s_openapi::api::apps::v1::StatefulSet>();
        gone_is_fine(sets.delete(name, &params).await.map(drop))
    }

    pub(crate) async fn grow_claim(&self, name: &str, size: &str) -> kube::Result<()> {
        let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
        let claims = self.api::<PersistentVolumeClaim>();
        claims.patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await.map(drop)
    }

    pub(crate) async fn delete_claim(&self, name: &str) -> kube::Result<()> {
        let claims = self.api::<PersistentVolumeClaim>();
        gone_is_fine(claims.delete(name, &DeleteParams::default()).await.map(drop))
    }
}

/// 256 random bits for a Secret, in characters that no URL or configuration file has to escape.
pub(crate) fn random_text() -> String {
    unguessable().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Deletes an object only if it has this uid.
fn only(uid: &str) -> DeleteParams {
    let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
    DeleteParams::default().preconditions(preconditions)
}

fn gone_is_fine(result: kube::Result<()>) -> kube::Result<()> {
    match result {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        // The uid is another one: the object that was meant is gone.
        Err(kube::Error::Api(status)) if status.is_conflict() => Ok(()),
        result => result,
    }
}

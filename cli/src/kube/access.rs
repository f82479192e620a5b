//! Access to the Kubernetes API, and the translation of its errors for the user.

use std::{fmt::Debug, time::Duration};

use geminga_operator::crd::{self, GemingaCluster};
use k8s_openapi::NamespaceResourceScope;
use kube::{
    Api, Client, Config, Resource, ResourceExt,
    api::ListParams,
    config::{KubeConfigOptions, Kubeconfig},
    core::ApiResource,
};
use serde::de::DeserializeOwned;

use super::Place;
use crate::{Code, Failure};

/// Time for making a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Silence after which a request has failed.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Objects asked for in one page of a listing.
const PAGE_ITEMS: u32 = 500;
/// Most objects of one kind that are listed.
pub(super) const OBJECTS_MAX: usize = 100_000;

/// A kind of object that lives in a namespace.
pub(super) trait Namespaced:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned
{
}

impl<K> Namespaced for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
{
}

/// A Kubernetes cluster and the namespace in question.
#[derive(Clone)]
pub(super) struct Access {
    pub(super) client: Client,
    /// The namespace of objects that name none.
    pub(super) namespace: String,
    /// Whether all namespaces are in question.
    pub(super) all: bool,
}

impl Access {
    /// By the kubeconfig, or with the rights of the pod that this runs in. It connects with the first request.
    pub(super) async fn open(place: &Place) -> Result<Self, Failure> {
        let mut config = match &place.context {
            None => Config::infer().await.map_err(|error| {
                let words = format!("cannot connect to Kubernetes: {}", causes(&error));
                Failure::new(Code::Usage, words, "export KUBECONFIG=FILE")
            })?,
            Some(context) => named(context).await?,
        };
        config.connect_timeout = Some(CONNECT_TIMEOUT);
        config.read_timeout = Some(READ_TIMEOUT);
        let namespace = place.namespace.clone().unwrap_or(config.default_namespace.clone());
        let client = Client::try_from(config)?;
        Ok(Self { client, namespace, all: place.all_namespaces })
    }

    /// Objects of one namespace.
    pub(super) fn within<K: Namespaced>(&self, namespace: &str) -> Api<K> {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// Objects in the namespace in question, or in all.
    pub(super) fn api<K: Namespaced>(&self) -> Api<K> {
        if self.all { Api::all(self.client.clone()) } else { self.within(&self.namespace) }
    }

    /// All objects of one of Geminga's kinds in the namespace. If the kind is unknown, Geminga is not installed.
    pub(super) async fn list<K: Namespaced>(&self) -> Result<Vec<K>, Failure> {
        all(&self.api(), "").await.map_err(of_our_kinds)
    }

    /// The namespace in question, in words.
    pub(super) fn place(&self) -> String {
        if self.all { "any namespace".into() } else { format!("namespace {}", self.namespace) }
    }

    /// The flags that choose the same namespace.
    pub(super) fn flags(&self) -> String {
        if self.all { " -A".into() } else { format!(" -n {}", self.namespace) }
    }

    /// All GemingaClusters. Fails if the `named` one is not among them.
    pub(super) async fn clusters(
        &self,
        named: Option<&str>,
    ) -> Result<Vec<GemingaCluster>, Failure> {
        let clusters: Vec<GemingaCluster> = self.list().await?;
        let there: Vec<String> = clusters.iter().map(ResourceExt::name_any).collect();
        match named.filter(|name| !there.iter().any(|found| found.as_str() == *name)) {
            Some(missing) => Err(self.not_found("GemingaCluster", missing, &there)),
            None => Ok(clusters),
        }
    }

    /// The failure for an object that does not exist, with those that do.
    pub(super) fn not_found(&self, kind: &str, name: &str, there: &[String]) -> Failure {
        let place = self.place();
        let words = match there {
            [] => format!("there is no {kind} {name} in {place}, and no other either"),
            there => {
                format!("there is no {kind} {name} in {place}; there are: {}", there.join(", "))
            }
        };
        Failure::new(Code::NotFound, words, "geminga kube status -A")
    }
}

/// Everything that a label selector matches, page by page.
pub(super) async fn all<K>(api: &Api<K>, selector: &str) -> kube::Result<Vec<K>>
where
    K: Clone + Debug + DeserializeOwned,
{
    let mut params = ListParams::default().labels(selector).limit(PAGE_ITEMS);
    let mut found = Vec::new();
    loop {
        let page = api.list(&params).await?;
        found.extend(page.items);
        match page.metadata.continue_.filter(|next| !next.is_empty()) {
            Some(next) if found.len() < OBJECTS_MAX => params = params.continue_token(&next),
            _ => return Ok(found),
        }
    }
}

/// A listing of one of the later kinds: an earlier operator has none, and not everybody who may see topics may see these.
pub(super) fn if_offered<K>(listed: kube::Result<Vec<K>>) -> kube::Result<Vec<K>> {
    match listed {
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Ok(Vec::new()),
        listed => listed,
    }
}

async fn named(context: &str) -> Result<Config, Failure> {
    let options = KubeConfigOptions { context: Some(context.to_owned()), ..Default::default() };
    Config::from_kubeconfig(&options).await.map_err(|error| {
        let known = Kubeconfig::read().map(|config| config.contexts).unwrap_or_default();
        let known: Vec<String> = known.into_iter().map(|context| context.name).collect();
        let words = if known.is_empty() || known.iter().any(|name| name == context) {
            format!("the context {context} cannot be used: {}", causes(&error))
        } else {
            format!("there is no context {context}; there are: {}", known.join(", "))
        };
        Failure::new(Code::Usage, words, "kubectl config get-contexts")
    })
}

/// One of Geminga's kinds, by any name that kubectl accepts: topic, topics, gtopic, Topic.
pub(super) fn kind_of(word: &str) -> Option<ApiResource> {
    let word = word.to_lowercase();
    crd::definitions().into_iter().find_map(|definition| {
        let names = definition.spec.names;
        let mut known = vec![names.kind.to_lowercase(), names.plural.clone()];
        known.extend(names.singular);
        known.extend(names.short_names.into_iter().flatten());
        known.contains(&word).then(|| ApiResource {
            group: definition.spec.group.clone(),
            version: "v1alpha1".into(),
            api_version: format!("{}/v1alpha1", definition.spec.group),
            kind: names.kind,
            plural: names.plural,
        })
    })
}

/// The failure of a request for one of Geminga's kinds. If the kind is unknown, Geminga is not installed.
pub(super) fn of_our_kinds(error: kube::Error) -> Failure {
    match error {
        kube::Error::Api(status) if status.code == 404 => Failure::new(
            Code::NotFound,
            "this Kubernetes does not know Geminga's kinds: the operator's chart is not installed",
            "helm install geminga-operator charts/geminga-operator --namespace geminga --create-namespace",
        ),
        other => other.into(),
    }
}

/// The failure that a refusal means to the user.
impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Self {
        let (code, next) = match &error {
            kube::Error::Api(status) if status.is_forbidden() => {
                (Code::Refused, "kubectl auth can-i --list")
            }
            kube::Error::Api(status) if status.code == 401 => {
                (Code::Refused, "kubectl config get-contexts")
            }
            kube::Error::Api(status) if status.is_not_found() => {
                (Code::NotFound, "geminga kube status -A")
            }
            kube::Error::Api(status) if status.code >= 500 || status.code == 429 => {
                (Code::Unavailable, "kubectl get --raw /readyz")
            }
            kube::Error::Api(_) => (Code::Refused, "kubectl explain gemingacluster.spec"),
            kube::Error::Auth(_) => (Code::Usage, "kubectl config get-contexts"),
            _ => (Code::Unavailable, "kubectl cluster-info"),
        };
        Self::new(code, format!("Kubernetes: {}", words(&error)), next)
    }
}

/// The API's answer, or the reason why there was none.
pub(super) fn words(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        other => causes(other),
    }
}

/// An error with its causes, each once.
fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let words = next.to_string();
        if !text.contains(&words) {
            text = format!("{text}: {words}");
        }
        cause = next.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_has_every_name_that_kubectl_takes() {
        for word in ["Topic", "topic", "topics", "gtopic"] {
            assert_eq!(kind_of(word).expect("known").plural, "topics", "{word}");
        }
        assert_eq!(kind_of("bp").expect("known").kind, "BookiePool");
        assert!(kind_of("pod").is_none());
    }
}

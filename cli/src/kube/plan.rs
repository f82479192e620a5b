//! `geminga kube plan`: computes the operator's plan with the user's permissions, and changes nothing.

mod file;

use std::{collections::BTreeSet, path::PathBuf, sync::Arc};

use futures::{StreamExt, TryStreamExt, stream};
use geminga_operator::{
    controllers::{
        context::Error as OperatorError,
        preview::{Object, Preview, Previewer},
    },
    crd::{ConditionStatus, GemingaClusterSpec, Reason},
};
use geminga_runtime::clock::SystemClock;
use kube::{Api, ResourceExt, api::DynamicObject, core::ApiResource};
use serde_json::{Value, json};

use super::{
    access::{self, Access, all},
    forward::Outside,
};
use crate::{Code, Failure, Format, Global, output};

/// Objects whose plans are made at a time.
const AT_ONCE: usize = 8;
/// Every kind, in the order in which their plans are shown.
const KINDS: [&str; 16] = [
    "gemingacluster",
    "bookiepool",
    "gemingaconnection",
    "tenant",
    "topicnamespace",
    "topic",
    "subscription",
    "schema",
    "grant",
    "principal",
    "gemingaaccess",
    "amqppolicy",
    "amqpexchange",
    "amqpqueue",
    "amqpbinding",
    "mirror",
];

const AFTER_HELP: &str = "\
Brokers are asked at --server, else through a port that is forwarded to a broker's pod; where neither works the plan says
what it could not see.

  geminga kube plan                        everything in the namespace
  geminga kube plan bookiepool/main
  geminga kube plan -f cluster.yaml        before it is applied";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct PlanArgs {
    /// Only this object, such as bookiepool/main. Default: all of them.
    #[arg(value_name = "KIND/NAME", conflicts_with = "file")]
    object: Option<String>,
    /// Plan the objects as this file defines them, compared with the live objects; - for standard input.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
}

/// An object to plan for, and the spec of its pool's cluster if the file changes that.
struct Subject {
    object: Object,
    cluster: Option<GemingaClusterSpec>,
}

pub(super) async fn run(args: &PlanArgs, access: &Access, global: &Global) -> Result<(), Failure> {
    let subjects = match (&args.file, &args.object) {
        (Some(file), _) => file::subjects(file, access).await?,
        (None, Some(object)) => vec![one(object, access).await?],
        (None, None) => everything(access).await?,
    };
    let given = global.given_server().map(|server| global.builder_for(server)).transpose()?;
    let outside = Arc::new(Outside::new(access.client.clone(), given).await);
    let address = Arc::new(Outside::address);
    let previewer = Previewer::new(access.client.clone(), outside, address, Arc::new(SystemClock));
    unseen(&subjects, &previewer).await;
    let made: Vec<(Object, Preview)> = stream::iter(subjects)
        .map(|subject| made(&previewer, subject))
        .buffered(AT_ONCE)
        .try_collect()
        .await?;
    print(&made, access, global.output)
}

/// Plans for one object. A Geminga server's refusal is part of the plan; a refusal of Kubernetes is an error.
async fn made(previewer: &Previewer, subject: Subject) -> Result<(Object, Preview), Failure> {
    let Subject { object, cluster } = subject;
    let preview = match previewer.preview(&object, cluster.as_ref()).await {
        Ok(preview) => preview,
        Err(OperatorError::Kubernetes(error)) => return Err(Failure::from(*error)),
        Err(error) => Preview { actions: Vec::new(), report: error.report() },
    };
    Ok((object, preview))
}

/// Names the clusters that do not answer, each once.
async fn unseen(subjects: &[Subject], previewer: &Previewer) {
    let mut clusters = BTreeSet::new();
    for subject in subjects {
        let namespace = subject.object.meta().namespace.clone().unwrap_or_default();
        let name = match &subject.object {
            Object::GemingaCluster(cluster) => cluster.name_any(),
            Object::BookiePool(pool) => pool.spec.cluster.clone(),
            _ => continue,
        };
        clusters.insert((namespace, name));
    }
    for (namespace, name) in clusters {
        if let Err(OperatorError::Server(error)) = previewer.ask(&namespace, &name).await {
            output::note(&format!(
                "not seen, because the brokers of {name} did not answer: bookies, ledgers, drains, policies: {error}"
            ));
        }
    }
}

/// The API for objects of one kind, without their type.
fn dynamic(access: &Access, resource: &ApiResource, namespace: &str) -> Api<DynamicObject> {
    Api::namespaced_with(access.client.clone(), namespace, resource)
}

/// Reads one of Geminga's objects as the operator does.
fn parsed(kind: &str, object: Value) -> Result<Option<Object>, Failure> {
    Object::parse(kind, object).map_err(|error| {
        let words = format!("{kind}: {error}");
        Failure::new(Code::Usage, words, format!("kubectl explain {}.spec", kind.to_lowercase()))
    })
}

async fn everything(access: &Access) -> Result<Vec<Subject>, Failure> {
    let mut subjects = Vec::new();
    for kind in KINDS {
        let Some(resource) = access::kind_of(kind) else { continue };
        let api = if access.all {
            Api::all_with(access.client.clone(), &resource)
        } else {
            dynamic(access, &resource, &access.namespace)
        };
        let mut found: kube::Result<Vec<DynamicObject>> = all(&api, "").await;
        if matches!(kind, "schema" | "mirror" | "grant" | "principal" | "gemingaaccess")
            || kind.starts_with("amqp")
        {
            found = access::if_offered(found);
        }
        let found = found.map_err(access::of_our_kinds)?;
        for object in found {
            let object = parsed(&resource.kind, json!(object))?;
            subjects.extend(object.map(|object| Subject { object, cluster: None }));
        }
    }
    Ok(subjects)
}

async fn one(word: &str, access: &Access) -> Result<Subject, Failure> {
    let wrong = |words: String| Failure::usage(words, "kube plan");
    let (kind, name) = word
        .split_once('/')
        .ok_or_else(|| wrong(format!("{word:?} is not KIND/NAME, such as bookiepool/main")))?;
    let resource = access::kind_of(kind).ok_or_else(|| {
        wrong(format!("{kind:?} is not one of Geminga's kinds: {}", KINDS.join(", ")))
    })?;
    if access.all {
        return Err(wrong("a single object is in one namespace: omit -A".into()));
    }
    let api = dynamic(access, &resource, &access.namespace);
    let found = api.get_opt(name).await?;
    let Some(found) = found else {
        let there = all(&api, "").await.map_err(access::of_our_kinds)?;
        let there: Vec<String> = there.iter().map(ResourceExt::name_any).collect();
        return Err(access.not_found(&resource.kind, name, &there));
    };
    let object = parsed(&resource.kind, json!(found))?;
    let object = object.ok_or_else(|| wrong(format!("{kind:?} is not one of Geminga's kinds")))?;
    Ok(Subject { object, cluster: None })
}

fn print(made: &[(Object, Preview)], access: &Access, format: Format) -> Result<(), Failure> {
    if format != Format::Table {
        let rows: Vec<Value> = made.iter().map(|(object, preview)| row(object, preview)).collect();
        return output::document(format, &rows);
    }
    let quiet = |preview: &Preview| {
        preview.actions.is_empty() && preview.report.reason == Reason::AsSpecified
    };
    let mut still = 0;
    for (object, preview) in made {
        if quiet(preview) && made.len() > 1 {
            still += 1;
            continue;
        }
        output::line(&text(object, preview, access.all))?;
    }
    if still > 0 {
        output::note(&format!("{still} objects are as specified: nothing to do"));
    }
    if made.is_empty() {
        output::note(&format!("there are no Geminga objects in {}", access.place()));
    }
    Ok(())
}

fn text(object: &Object, preview: &Preview, with_namespace: bool) -> String {
    let meta = object.meta();
    let name = meta.name.as_deref().unwrap_or_default();
    let mut text = match meta.namespace.as_deref().filter(|_| with_namespace) {
        Some(namespace) => format!("{}/{name} in {namespace}\n", object.kind()),
        None => format!("{}/{name}\n", object.kind()),
    };
    for action in &preview.actions {
        text += &format!("  {action}\n");
    }
    if preview.actions.is_empty() {
        text += "  nothing to do\n";
    }
    let report = &preview.report;
    text + &format!("  => {}, {:?}: {}", readiness(report.ready), report.reason, report.message)
}

fn readiness(ready: ConditionStatus) -> &'static str {
    match ready {
        ConditionStatus::True => "Ready",
        ConditionStatus::False => "not ready",
        ConditionStatus::Unknown => "unknown",
    }
}

fn row(object: &Object, preview: &Preview) -> Value {
    let (meta, report) = (object.meta(), &preview.report);
    json!({
        "kind": object.kind(),
        "namespace": meta.namespace,
        "name": meta.name,
        "actions": preview.actions,
        "ready": report.ready,
        "stalled": report.stalled,
        "reason": report.reason,
        "message": report.message,
    })
}

//! `geminga kube replace`: asks the operator to replace a bookie's lost disk, through an annotation on its pool.

use std::time::Duration;

use geminga_operator::{
    controllers::{marks::Marks, pool::plan::ordinal},
    crd::{BookiePool, REPLACE, Reason, ReplaceRequest, Replacement, ReplacementState},
    workloads::set_name,
};
use geminga_runtime::units::Period;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{
    Api, ResourceExt,
    api::{Patch, PatchParams},
};
use serde_json::json;
use tokio::time::sleep;

use super::access::Access;
use crate::{Code, Failure, Format, StopSignals, output};

/// The interval between two reads of the pool.
const POLL_EVERY: Duration = Duration::from_millis(500);

const AFTER_HELP: &str = "\
The operator deletes all of the bookie's volume claims and its pod, even if their node is gone. The bookie starts empty, and
the other bookies copy its ledgers back. The operator refuses if the bookie is running, or may have the last copy of a message.

Exit codes: 0 the bookie runs again, 7 not within the timeout, 4 refused, 3 there is no such bookie";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ReplaceArgs {
    /// The bookie's pod.
    pod: String,
    /// Skip the checks. This can lose acknowledged messages.
    #[arg(long)]
    force: bool,
    /// Time to wait. A replacement that has begun continues after the timeout.
    #[arg(long, default_value = "10m", value_name = "TIME")]
    timeout: Period,
}

pub(super) async fn run(
    args: &ReplaceArgs,
    access: &Access,
    format: Format,
) -> Result<(), Failure> {
    if access.all {
        return Err(Failure::usage("a pod is in one namespace: omit -A", "kube replace"));
    }
    let pool = pool_of(&args.pod, access).await?;
    let request = request(args, &pool, access).await?.to_string();
    let (api, name) = (access.within::<BookiePool>(&access.namespace), pool.name_any());
    let mut signals = StopSignals::catch()?;
    annotate(&api, &name, Some(&request)).await?;
    let mut answer = None;
    let followed = tokio::select! {
        followed = follow(&api, &name, &request, &mut answer) => followed,
        () = sleep(args.timeout.0) => Ok(()),
        () = signals.recv() => Ok(()),
    };
    // A request that nobody waits for must not take effect later. An accepted one continues from the pool's status.
    let withdrawn = annotate(&api, &name, None).await;
    followed.and(withdrawn)?;
    let status = format!("geminga kube status{}", access.flags());
    let Some(Replacement { state, message, .. }) = answer else {
        let words =
            "the request is withdrawn, because no operator of version 0.3.0 or later answered";
        return Err(Failure::new(Code::NotReady, words, status));
    };
    match state {
        ReplacementState::Refused => {
            let words = format!("{message}; --force skips the checks, and can lose messages");
            Err(Failure::new(Code::Refused, words, status))
        }
        ReplacementState::Replacing => {
            Err(Failure::new(Code::NotReady, format!("still running: {message}"), status))
        }
        ReplacementState::Done => {
            output::note(&format!("its ledgers are being copied back: {status}"));
            output::object(format, &json!({"pod": args.pod, "pool": name, "done": true}))
        }
    }
}

async fn pool_of(pod: &str, access: &Access) -> Result<BookiePool, Failure> {
    let pools: Vec<BookiePool> = access.list().await?;
    let set = |pool: &BookiePool| set_name(&pool.name_any());
    let found = pools.iter().find(|pool| ordinal(&set(pool), pod).is_some());
    found.cloned().ok_or_else(|| {
        let there: Vec<String> = pools.iter().map(|pool| format!("{}-N", set(pool))).collect();
        access.not_found("bookie", pod, &there)
    })
}

/// The request for the pod's present claim, if the operator can answer one now.
async fn request(
    args: &ReplaceArgs,
    pool: &BookiePool,
    access: &Access,
) -> Result<ReplaceRequest, Failure> {
    let (name, flags) = (pool.name_any(), access.flags());
    let marks = Marks::of(&pool.metadata);
    if marks.paused || marks.dry_run {
        let next = format!(
            "kubectl annotate bookiepool/{name} geminga.io/paused- geminga.io/dry-run-{flags}"
        );
        let words = format!("pool {name} is paused or in a dry run");
        return Err(Failure::new(Code::Refused, words, next));
    }
    let mut conditions = pool.status.iter().flat_map(|status| &status.conditions);
    if conditions.any(|it| matches!(it.reason, Reason::Stopping | Reason::Stopped)) {
        let words = format!("cluster {} is stopped: start it first", pool.spec.cluster);
        return Err(Failure::new(Code::Refused, words, format!("geminga kube status{flags}")));
    }
    let other = answer_of(pool)
        .filter(|last| last.state == ReplacementState::Replacing)
        .and_then(|last| ReplaceRequest::parse(&last.request))
        .filter(|other| other.pod != args.pod);
    if let Some(other) = other {
        let words = format!("the disk of {} is still being replaced", other.pod);
        return Err(Failure::new(Code::Refused, words, format!("geminga kube status{flags}")));
    }
    let claim = format!("data-{}", args.pod);
    let claims = access.within::<PersistentVolumeClaim>(&access.namespace);
    let Some(found) = claims.get_opt(&claim).await? else {
        let words = format!("there is no claim {claim}; a StatefulSet recreates it with its pod");
        return Err(Failure::new(Code::NotFound, words, format!("kubectl get pods,pvc{flags}")));
    };
    Ok(ReplaceRequest {
        pod: args.pod.clone(),
        claim_uid: found.uid().unwrap_or_default(),
        id: pool.resource_version().unwrap_or_default(),
        force: args.force,
    })
}

fn answer_of(pool: &BookiePool) -> Option<&Replacement> {
    pool.status.as_ref()?.replacement.as_ref()
}

async fn annotate(api: &Api<BookiePool>, pool: &str, request: Option<&str>) -> Result<(), Failure> {
    let patch = json!({"metadata": {"annotations": {REPLACE: request}}});
    api.patch(pool, &PatchParams::default(), &Patch::Merge(&patch)).await?;
    Ok(())
}

/// Waits until the request is done or refused, and keeps the operator's latest answer in `answer`.
async fn follow(
    api: &Api<BookiePool>,
    pool: &str,
    request: &str,
    answer: &mut Option<Replacement>,
) -> Result<(), Failure> {
    output::note("waiting for the operator");
    loop {
        match api.get(pool).await {
            Ok(pool) => {
                if let Some(now) = answer_of(&pool).filter(|now| now.request == request) {
                    let is_news = answer.replace(now.clone()).as_ref() != Some(now);
                    if now.state != ReplacementState::Replacing {
                        return Ok(());
                    }
                    if is_news {
                        output::note(&now.message);
                    }
                }
            }
            // Only a refusal ends this: the API server may be away for a while.
            Err(error @ kube::Error::Api(_)) => return Err(error.into()),
            Err(error) => output::note(&Failure::from(error).message),
        }
        sleep(POLL_EVERY).await;
    }
}

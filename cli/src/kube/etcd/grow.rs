//! Expands the volume claims of the chart's etcd, because Kubernetes forbids changing a StatefulSet's claim template.

use std::time::Duration;

use geminga_operator::quantity;
use geminga_runtime::units::Period;
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::PersistentVolumeClaim};
use kube::{
    Api, ResourceExt,
    api::{Patch, PatchParams},
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    Code, Failure,
    kube::access::{Access, words},
    output,
};

/// The chart's annotation of a StatefulSet whose claims are to be larger than its template says.
const VOLUME_SIZE: &str = "geminga.io/volume-size";
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub(crate) struct GrowArgs {
    /// The names of the claims, separated by commas.
    #[arg(long, required = true, value_delimiter = ',', value_name = "CLAIMS")]
    claims: Vec<String>,
    /// The size, such as 32Gi. A larger claim stays as it is.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    size: Size,
    /// Give up after waiting this long for the volumes to have that size.
    #[arg(long, default_value = "10m", value_name = "TIME")]
    wait: Period,
}

/// A quantity of Kubernetes.
#[derive(Clone, Debug)]
struct Size {
    text: String,
    bytes: u128,
}

impl Size {
    fn fits_in(&self, other: &Value) -> bool {
        other.as_str().and_then(quantity::bytes).is_some_and(|other| other >= self.bytes)
    }
}

fn parse_size(text: &str) -> Result<Size, String> {
    match quantity::bytes(text) {
        Some(bytes) if bytes > 0 => Ok(Size { text: text.to_owned(), bytes }),
        _ => Err("expected a size such as 32Gi".to_owned()),
    }
}

pub(super) async fn run(args: &GrowArgs, access: &Access) -> Result<(), Failure> {
    let deadline = Instant::now() + args.wait.0;
    loop {
        // A claim that is stuck does not hold up the others.
        let mut failure = None;
        for claim in &args.claims {
            let why = match expand(claim, &args.size, access).await {
                Ok(true) => continue,
                Ok(false) => "its volume has not grown yet. If the storage driver expands only \
                              unused volumes, restart the members one at a time"
                    .to_owned(),
                Err(error) => words(&error),
            };
            let text = format!("the claim {claim} does not have {}: {why}", args.size.text);
            let next = format!("kubectl{} describe pvc {claim}", access.flags());
            failure.get_or_insert(Failure::new(Code::NotReady, text, next));
        }
        match failure {
            None => return output::line(&format!("each volume has at least {}", args.size.text)),
            Some(failure) if Instant::now() >= deadline => return Err(failure),
            Some(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Gives a member's claim the size that its StatefulSet asks for, if it asks for one.
pub(super) async fn own_claim(member: &str, access: &Access) -> kube::Result<()> {
    let sets: Api<StatefulSet> = access.within(&access.namespace);
    let set = match sets.get(member.rsplit_once('-').map_or(member, |(set, _)| set)).await {
        // The chart grants this right only together with the annotation.
        Err(kube::Error::Api(status)) if status.is_forbidden() => return Ok(()),
        found => found?,
    };
    if let Some(size) = set.annotations().get(VOLUME_SIZE).and_then(|text| parse_size(text).ok()) {
        expand(&format!("data-{member}"), &size, access).await?;
    }
    Ok(())
}

/// Requests `size` unless the claim requests as much; returns whether its volume has that size.
async fn expand(name: &str, size: &Size, access: &Access) -> kube::Result<bool> {
    let claims: Api<PersistentVolumeClaim> = access.within(&access.namespace);
    let claim = json!(claims.get(name).await?);
    if !size.fits_in(&claim["spec"]["resources"]["requests"]["storage"]) {
        // The version keeps this from lowering a request that was raised meanwhile.
        let patch = json!({
            "metadata": {"resourceVersion": claim["metadata"]["resourceVersion"]},
            "spec": {"resources": {"requests": {"storage": size.text}}},
        });
        claims.patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await?;
        output::note(&format!("the claim {name} now requests {}", size.text));
    }
    Ok(size.fits_in(&claim["status"]["capacity"]["storage"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_compared_across_units() {
        let size = parse_size("1.5Gi").expect("a size");
        for (other, fits) in [("1536Mi", true), ("2G", true), ("1600M", false), ("1Gi", false)] {
            assert_eq!(size.fits_in(&json!(other)), fits, "{other}");
        }
        assert!(!size.fits_in(&Value::Null));
        for text in ["", "Gi", "-1Gi", "1GB"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}

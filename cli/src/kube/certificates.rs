//! `geminga kube certificates`: a CA and certificates in Secrets, for a Kubernetes without cert-manager.
//!
//! Everything is written by server-side apply, the one way of creating that a Role can limit to names.

use std::{path::PathBuf, time::Duration};

use geminga_operator::crd::CA_KEY;
use geminga_runtime::{
    clock::{Clock, SystemClock, Timestamp},
    random::Random,
    secret::Secret as Key,
    tls::{Authority, AuthorityError, Issued},
    units::Period,
};
use k8s_openapi::{
    ByteString,
    api::core::v1::{ConfigMap, Secret},
};
use kube::{
    Api, ResourceExt,
    api::{Patch, PatchParams},
};
use serde_json::{Value, json};

use super::access::{Access, Namespaced};
use crate::{Code, Failure, Format, output};

const MANAGER: &str = "geminga-certificates";
/// Annotations of a Secret that was issued here: for which names, and until when.
const NAMES: &str = "geminga.io/names";
const ENDS: &str = "geminga.io/ends";

const AFTER_HELP: &str = "\
The chart geminga-cluster runs this at an installation, after a change, and daily.

  geminga kube certificates demo-ca \\
    --issue demo-broker-tls=geminga://demo.messaging/broker,demo-broker.messaging.svc \\
    --issue demo-bookie-tls=geminga://demo.messaging/bookie";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct CertificatesArgs {
    /// Name of the Secret with the CA's key, which is created once, and of the ConfigMap with its certificate.
    #[arg(value_name = "CA")]
    name: String,
    /// A Secret to issue, with the URIs, hosts and addresses for its certificate, separated by commas.
    #[arg(long, value_name = "SECRET=NAMES", value_parser = wanted, required_unless_present = "publish")]
    issue: Vec<Wanted>,
    /// Lifetime of a certificate. It is renewed when less than a third of this is left.
    #[arg(long, default_value = "365d", value_name = "TIME")]
    valid: Period,
    /// Put these CA certificates (PEM) into the ConfigMap instead.
    #[arg(long, value_name = "FILE")]
    publish: Option<PathBuf>,
}

#[derive(Clone, Debug)]
struct Wanted {
    secret: String,
    names: Vec<String>,
}

fn wanted(text: &str) -> Result<Wanted, &'static str> {
    let (secret, names) = text.split_once('=').unwrap_or_default();
    let names: Vec<String> = names.split(',').map(|name| name.trim().to_owned()).collect();
    if secret.is_empty() || names.iter().any(String::is_empty) {
        return Err("expected SECRET=NAME,NAME");
    }
    Ok(Wanted { secret: secret.to_owned(), names })
}

pub(super) async fn run(
    args: &CertificatesArgs,
    access: &Access,
    format: Format,
) -> Result<(), Failure> {
    let wrong = |words: String| Failure::usage(words, "kube certificates");
    if access.all {
        return Err(wrong("certificates belong to one namespace: name it".into()));
    }
    if args.issue.iter().any(|wanted| wanted.secret == args.name) {
        return Err(wrong(format!("the Secret {} is reserved for the CA", args.name)));
    }
    let (mut public, mut rows) = (None, Vec::new());
    if let Some(file) = &args.publish {
        let pem = std::fs::read_to_string(file)
            .map_err(|error| wrong(format!("{}: {error}", file.display())))?;
        if !pem.contains("BEGIN CERTIFICATE") || pem.contains("PRIVATE KEY") {
            return Err(wrong(format!(
                "{}: expected certificates as PEM, and no key",
                file.display()
            )));
        }
        public = Some(pem);
    }
    if !args.issue.is_empty() {
        let secrets = Secrets {
            api: access.within(&access.namespace),
            flags: access.flags(),
            now: SystemClock.now(),
        };
        let root = secrets.root(&args.name, &args.issue).await?;
        for wanted in &args.issue {
            let done = secrets.keep_up(wanted, &root, args.valid.0).await?;
            rows.push(json!({"object": format!("secret/{}", wanted.secret), "done": done}));
        }
        public.get_or_insert(root.certificate);
    }
    // Last, since the operator takes it as the sign that pods can start.
    let maps: Api<ConfigMap> = access.within(&access.namespace);
    let before = maps.get_opt(&args.name).await?;
    let mut bundle = before.and_then(|map| map.data?.remove(CA_KEY)).unwrap_or_default();
    // Only added to: while a CA is changed, members must trust both.
    if let Some(new) = public.filter(|new| !bundle.contains(new.trim())) {
        bundle = if bundle.is_empty() { new } else { format!("{}\n{new}", bundle.trim_end()) };
    }
    apply(
        &maps,
        &args.name,
        json!({"data": {CA_KEY: bundle}}),
        PatchParams::apply(MANAGER).force(),
    )
    .await?;
    rows.push(json!({"object": format!("configmap/{}", args.name), "done": "published"}));
    output::list(format, &["object", "done"], rows)
}

struct Secrets {
    api: Api<Secret>,
    flags: String,
    now: Timestamp,
}

impl Secrets {
    async fn get(&self, name: &str) -> Result<Option<Secret>, Failure> {
        let found = self.api.get_opt(name).await?;
        if found.as_ref().is_some_and(|found| !found.annotations().contains_key(NAMES)) {
            return Err(self.in_the_way(name, "was created by somebody else"));
        }
        Ok(found)
    }

    fn in_the_way(&self, name: &str, why: &str) -> Failure {
        let words = format!("the Secret {name} {why}, and is left alone");
        Failure::new(Code::Refused, words, format!("kubectl{} describe secret {name}", self.flags))
    }

    /// The CA. A new one is made only while nothing depends on an old one, since no client would know it.
    async fn root(&self, name: &str, wanted: &[Wanted]) -> Result<Issued, Failure> {
        if let Some(found) = self.get(name).await? {
            return Ok(Issued {
                certificate: text(&found, "tls.crt"),
                key: Key::new(text(&found, "tls.key")),
            });
        }
        for Wanted { secret, .. } in wanted {
            if self.get(secret).await?.is_some() {
                return Err(self.in_the_way(
                    secret,
                    &format!("was issued by a CA whose Secret {name} is gone"),
                ));
            }
        }
        let root = Authority::generate().and_then(|new| new.root(self.now)).map_err(unusable)?;
        // Not forced, and under a name of its own: of two runs at once the second one fails.
        let once = PatchParams::apply(&format!("{MANAGER}-{:016x}", Random::from_os().u64()));
        apply(&self.api, name, secret(&root, &root, &json!({NAMES: "CA"})), once).await?;
        Ok(root)
    }

    /// Issues the certificate unless a good one is there; says which it was.
    async fn keep_up(
        &self,
        wanted: &Wanted,
        root: &Issued,
        valid: Duration,
    ) -> Result<&'static str, Failure> {
        let names = wanted.names.join(",");
        let done = match self.get(&wanted.secret).await? {
            None => "issued",
            Some(found) => {
                let same = found.annotations().get(NAMES) == Some(&names)
                    && text(&found, CA_KEY) == root.certificate;
                if same && end_of(&found).is_some_and(|end| end.since(self.now) > valid / 3) {
                    return Ok("kept");
                }
                "renewed"
            }
        };
        let authority = Authority::of_key(&root.key).map_err(unusable)?;
        let issued = authority.issue(&wanted.names, self.now, valid).map_err(unusable)?;
        let end_ms = self.now.0.saturating_add(valid.as_millis().try_into().unwrap_or(u64::MAX));
        let object = secret(&issued, root, &json!({NAMES: names, ENDS: output::time(end_ms)}));
        apply(&self.api, &wanted.secret, object, PatchParams::apply(MANAGER).force()).await?;
        Ok(done)
    }
}

fn unusable(error: AuthorityError) -> Failure {
    Failure::usage(error.to_string(), "kube certificates")
}

fn end_of(secret: &Secret) -> Option<Timestamp> {
    let end: jiff::Timestamp = secret.annotations().get(ENDS)?.parse().ok()?;
    end.as_millisecond().try_into().ok().map(Timestamp)
}

fn text(secret: &Secret, key: &str) -> String {
    let bytes = secret.data.as_ref().and_then(|data| data.get(key));
    bytes.map(|bytes| String::from_utf8_lossy(&bytes.0).into_owned()).unwrap_or_default()
}

fn secret(issued: &Issued, root: &Issued, annotations: &Value) -> Value {
    let [ca, certificate, key] =
        [root.certificate.as_str(), &issued.certificate, issued.key.reveal()]
            .map(|pem| ByteString(pem.into()));
    json!({
        "metadata": {"annotations": annotations}, "type": "kubernetes.io/tls",
        "data": {CA_KEY: ca, "tls.crt": certificate, "tls.key": key},
    })
}

async fn apply<K: Namespaced>(
    api: &Api<K>,
    name: &str,
    mut object: Value,
    params: PatchParams,
) -> Result<(), Failure> {
    object["apiVersion"] = json!(K::api_version(&()));
    object["kind"] = json!(K::kind(&()));
    object["metadata"]["name"] = json!(name);
    api.patch(name, &params, &Patch::Apply(&object)).await?;
    Ok(())
}

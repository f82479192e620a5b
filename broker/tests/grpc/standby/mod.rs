//! Mirrors between two clusters (SB1 to SB10).

mod catalog;
mod failback;
mod groups;
mod lost_schemas;
mod mirrors;
mod owners;
mod restored;
mod rounds;
mod states;
mod subscriptions;

use geminga_metadata::{MetadataStore, keys};
use geminga_proto::{
    admin::v1::{self as pb, MirrorState, mirror_spec::Source, mirrors_client::MirrorsClient},
    storage::v1::{MirrorValue, mirror_value::Part},
};
use geminga_runtime::clock::{Clock, SystemClock};
use prost::Message;

use crate::{
    access::ADMIN_TOKEN,
    harness::{Channel, Cluster, Settings, eventually},
};

const NAMESPACE: &str = "public/dr";
const TOPIC: &str = "public/dr/t";

struct Regions {
    /// The source at first.
    east: Cluster,
    west: Cluster,
}

impl Regions {
    async fn start() -> Self {
        Self::start_as(|_| {}).await
    }

    /// Only `east` has the namespace, and neither has a mirror.
    async fn start_as(change: impl Fn(&mut Settings)) -> Self {
        let east = Box::pin(Cluster::start_seeded(1, &change)).await;
        let request =
            pb::CreateNamespaceRequest { name: NAMESPACE.into(), auto_create_topics: None };
        east.client().await.admin().create_namespace(request).await.expect("created");
        Self { east, west: Box::pin(Cluster::start_seeded(2, &change)).await }
    }

    async fn pair(&self) {
        for (cluster, other) in [(&self.west, &self.east), (&self.east, &self.west)] {
            let request = creation(source_of(other), ADMIN_TOKEN);
            mirrors(cluster).await.create_mirror(request).await.expect("created");
        }
        caught_up(&self.west).await;
    }
}

fn source_of(cluster: &Cluster) -> pb::GemingaSource {
    pb::GemingaSource {
        urls: vec![format!("http://{}", cluster.broker().address())],
        namespaces: vec![NAMESPACE.into()],
        round_ms: 50,
        ..Default::default()
    }
}

fn creation(source: pb::GemingaSource, token: &str) -> pb::CreateMirrorRequest {
    pb::CreateMirrorRequest {
        name: "m".into(),
        spec: Some(pb::MirrorSpec { source: Some(Source::Geminga(source)), bytes_per_second: 0 }),
        credentials: Some(pb::MirrorCredentials { token: token.into(), ..Default::default() }),
    }
}

async fn mirrors(cluster: &Cluster) -> MirrorsClient<Channel> {
    MirrorsClient::new(cluster.client().await.channel)
}

async fn describe(cluster: &Cluster) -> pb::Mirror {
    let request = pb::DescribeMirrorRequest { name: "m".into() };
    mirrors(cluster).await.describe_mirror(request).await.expect("described").into_inner()
}

async fn reaches(cluster: &Cluster, state: MirrorState) {
    eventually(state.as_str_name(), async || describe(cluster).await.state() == state).await;
}

/// Waits for a complete round that begins after this call.
async fn caught_up(cluster: &Cluster) {
    let (now_ms, key) = (SystemClock.now().0, keys::mirror_part("m", keys::MIRROR_ROUND));
    eventually("a round is complete", async || {
        let (_, found) = cluster.store.get(&key).await.expect("read");
        let part = found.and_then(|item| MirrorValue::decode(item.value).ok()?.part);
        matches!(part, Some(Part::Round(round)) if round.complete_at_ms > now_ms)
    })
    .await;
}

async fn switch(cluster: &Cluster) -> pb::SwitchMirrorResponse {
    let request = pb::SwitchMirrorRequest { name: "m".into(), ..Default::default() };
    let answer = mirrors(cluster).await.switch_mirror(request).await.expect("begun").into_inner();
    assert!(answer.done, "{answer:?}");
    answer
}

async fn force(cluster: &Cluster) -> pb::PromoteMirrorResponse {
    let request = pb::PromoteMirrorRequest { name: "m".into(), force: true, ..Default::default() };
    mirrors(cluster).await.promote_mirror(request).await.expect("promoted").into_inner()
}

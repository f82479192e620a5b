//! The harness of diskless topics: an object store in memory that fails when a test says so, and brokers in zones.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::TryStreamExt;
use geminga_broker::Broker;
use geminga_managed_ledger::{
    ColdStorage, ColdStorageConfig, offload::store::faulty::FaultyObjects,
};
use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::{storage::v1::Available, v1::Policies};
use geminga_runtime::tasks::Tasks;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, memory::InMemory, path::Path};
use prost::Message;

use crate::{
    harness::{Client, Cluster, Settings, eventually},
    tier,
};

/// The zones of the bookies, and of `broker-0`, `broker-1` and `broker-2`.
pub(crate) const ZONES: [&str; 3] = ["a", "b", "c"];

/// A cluster's object store. Clones share it.
#[derive(Clone)]
pub(crate) struct Bucket {
    /// The store as the brokers see it.
    pub(crate) faults: FaultyObjects,
    objects: Arc<InMemory>,
}

impl Bucket {
    pub(crate) fn new() -> Self {
        let objects = Arc::new(InMemory::new());
        Self { faults: FaultyObjects::new(Arc::clone(&objects)), objects }
    }

    /// Gives a broker this store, with short pauses between tries, and a short linger.
    pub(crate) fn configure(&self, settings: &mut Settings) {
        let config =
            ColdStorageConfig { retry_pause: Duration::from_millis(5), ..Default::default() };
        let store = Arc::new(self.faults.clone());
        settings.cold = Some(ColdStorage::over_parts(store, "", "test", config));
        settings.broker.diskless.linger = Duration::from_millis(2);
    }

    /// The sizes of the staging objects that exist now.
    pub(crate) async fn staging_objects(&self) -> Vec<u64> {
        self.listed().await.iter().map(|object| object.size).collect()
    }

    /// Whether a staging object holds this text.
    pub(crate) async fn has_staged(&self, text: &str) -> bool {
        self.object_with(text).await.is_some()
    }

    /// Removes the staging object that holds this text, and returns it for [`Self::put_back`].
    pub(crate) async fn remove_staged(&self, text: &str) -> (Path, Bytes) {
        let (path, bytes) = self.object_with(text).await.expect("it is staged");
        self.objects.delete(&path).await.expect("deleted");
        (path, bytes)
    }

    pub(crate) async fn put_back(&self, (path, bytes): (Path, Bytes)) {
        self.objects.put(&path, bytes.into()).await.expect("stored");
    }

    async fn object_with(&self, text: &str) -> Option<(Path, Bytes)> {
        for object in self.listed().await {
            let found = self.objects.get(&object.location).await.expect("it exists");
            let bytes = found.bytes().await.expect("read");
            if bytes.windows(text.len()).any(|window| window == text.as_bytes()) {
                return Some((object.location, bytes));
            }
        }
        None
    }

    async fn listed(&self) -> Vec<ObjectMeta> {
        self.objects.list(Some(&Path::from("test/staging"))).try_collect().await.expect("listed")
    }
}

/// Sets the policy of a topic, a namespace or a tenant. Brokers follow it a moment later.
pub(crate) async fn set_diskless(client: &Client, scope: &str, is_on: bool) {
    let policies = Policies { diskless: Some(is_on.into()), ..Policies::default() };
    tier::set(client, scope, policies, &[]).await;
}

/// A bookie in each of [`ZONES`], a broker in each of the first ones, and their object store.
pub(crate) struct Zoned {
    pub(crate) cluster: Cluster,
    pub(crate) bucket: Bucket,
    /// From `broker-1` on, each with the owner of its segments' tasks.
    pub(crate) others: Vec<(Broker, Tasks)>,
}

impl Zoned {
    /// Returns when every broker knows all others. A fourth broker is in the first zone, and so on.
    pub(crate) async fn start(brokers: usize, change: impl Fn(&mut Settings)) -> Self {
        let (mut cluster, bucket) = (Cluster::without_broker(1).await, Bucket::new());
        for (number, zone) in (1..).zip(ZONES) {
            let key = keys::available(&format!("b{number}"));
            let found = cluster.store.get(&key).await.expect("read").1.expect("registered");
            let registered = Available::decode(found.value).expect("sound");
            let value = Available { zone: zone.into(), ..registered }.encode_to_vec();
            cluster.store.txn(Txn::new().then(Op::put(key, value))).await.expect("stored");
        }
        let configure = |number: usize, settings: &mut Settings| {
            bucket.configure(settings);
            settings.ledgers.zone = ZONES[number % ZONES.len()].into();
            change(settings);
        };
        cluster.start_broker(|settings| configure(0, settings)).await;
        let mut others = Vec::new();
        for number in 1..brokers {
            let name = format!("broker-{number}");
            others.push(cluster.another_broker(&name, |it| configure(number, it)).await);
        }
        let zoned = Self { cluster, bucket, others };
        zoned.client(0).await.topic("public/default/all", 64).await;
        for number in 0..brokers {
            let client = zoned.client(number).await;
            eventually("all brokers are seen", async || {
                let placed = client.placed("public/default/all").await;
                (0..brokers).all(|other| placed.contains(&format!("broker-{other}")))
            })
            .await;
        }
        zoned
    }

    pub(crate) fn broker(&self, number: usize) -> &Broker {
        match number {
            0 => self.cluster.broker(),
            _ => &self.others[number - 1].0,
        }
    }

    pub(crate) async fn client(&self, number: usize) -> Client {
        Client::of(self.broker(number)).await
    }
}

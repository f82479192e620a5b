//! Lookups, topic lists, and the partition that a producer or a consumer names.

use std::sync::Arc;

use geminga_core::{
    Refusal, Topic,
    config::{ListenerAddressing, PULSAR},
};
use geminga_proto::{ids::SegmentId, reason::Reason};

use crate::{
    client::Client,
    codec::{
        Kind,
        pb::{self, ServerError, lookup_response::Outcome, topics::Mode},
    },
    failure::Failure,
    names,
    names::{
        COORDINATOR_PARTITIONS, PulsarTopic, connection_urls, ledger_of, partitions_of,
        service_urls,
    },
    spelling::{native_namespace, shown_namespace},
};

/// The segment of a producer or a consumer.
#[derive(Clone, Debug)]
pub(crate) struct Partition {
    pub name: PulsarTopic,
    pub segment: SegmentId,
    pub ledger: i64,
    pub created_at_ms: u64,
    /// As of the lookup.
    pub is_terminated: bool,
    /// The client names a topic without partitions, which has gained some by a split.
    is_part_of_plain_name: bool,
}

impl Partition {
    /// Finds it. If the client `creates` and the namespace allows that, a missing topic is created.
    /// After a split the plain name still means segment 0, so that running producers can reconnect.
    pub(crate) async fn find(client: &Client, name: &str, creates: bool) -> Result<Self, Refusal> {
        let session = client.session();
        let name = names::resolve_topic(&client.pulsar.core, &session, name).await?;
        let topic = match session.lookup(&name.topic, name.segment()).await {
            Err(missing) if creates && missing.reason == Reason::TopicNotFound => {
                names::create_on_first_use(
                    &client.pulsar.core,
                    &client.services().admin,
                    &session,
                    &name,
                )
                .await?
                .ok_or(missing)?
            }
            found => found?,
        };
        if name.partition.is_none() && topic.segments_without_splits() > 1 {
            return Err(partitioned_by_now(&name));
        }
        let (segment, ledger) = (topic.segment(name.segment())?, ledger_of(&topic).cast_signed());
        let is_part_of_plain_name = name.partition.is_none() && topic.segments.len() > 1;
        Ok(Self {
            name,
            segment,
            ledger,
            created_at_ms: topic.created_at_ms,
            is_terminated: topic.is_terminated(segment.segment),
            is_part_of_plain_name,
        })
    }

    /// Refuses a consumer or a reader that would miss the messages of the other partitions.
    pub(crate) fn check_readable(&self) -> Result<(), Refusal> {
        if self.is_part_of_plain_name { Err(partitioned_by_now(&self.name)) } else { Ok(()) }
    }

    /// The id of an entry. C++'s client takes a message's partition from it.
    pub(crate) fn id(&self, entry: i64) -> pb::MessageId {
        let partition = self.name.partition.map(u32::cast_signed);
        pb::MessageId { ledger: self.ledger, entry, partition, ..pb::MessageId::default() }
    }
}

fn partitioned_by_now(name: &PulsarTopic) -> Refusal {
    let topic = &name.topic;
    Refusal::request(format!(
        "topic {topic} has partitions by now; create the producer or consumer again"
    ))
}

/// A missing topic is none: its first producer or consumer creates it.
fn if_exists(found: Result<Topic, Refusal>) -> Result<Option<Topic>, Refusal> {
    match found {
        Err(refusal) if refusal.reason == Reason::TopicNotFound => Ok(None),
        found => found.map(Some),
    }
}

/// After a lookup that fails with ServiceNotReady clients close the connection, with all its producers and consumers.
fn lookup_error(client: &Client, refusal: Refusal) -> (i32, String) {
    let must_leave = client.pulsar.core.is_draining() || refusal.is_of_standby_namespace();
    let mut failure = Failure::from(refusal);
    if failure.code == ServerError::ServiceNotReady && !must_leave {
        failure.code = ServerError::MetadataError;
    }
    client.error(failure)
}

pub(crate) async fn partitions(client: Arc<Client>, request: pb::Partitions) {
    let mut response =
        pb::PartitionsResponse { request_id: request.request_id, ..Default::default() };
    match client.retrying(|| count_partitions(&client, &request)).await {
        Ok(partitions) => response.partitions = Some(partitions),
        Err(refusal) => {
            (response.error, response.message) = Some(lookup_error(&client, refusal)).unzip();
            response.has_failed = true;
        }
    }
    client.out.reply(Kind::PartitionsResponse, &response);
}

async fn count_partitions(client: &Client, request: &pb::Partitions) -> Result<u32, Refusal> {
    let name = names::resolve_topic(&client.pulsar.core, &client.session(), &request.topic).await?;
    let partitions = match name.is_coordinator() {
        true => COORDINATOR_PARTITIONS,
        false => {
            let found = client.session().stored_topic(&name.topic).await;
            let topic = if request.auto_creation() { if_exists(found)? } else { Some(found?) };
            match topic {
                Some(topic) => partitions_of(&topic),
                None => {
                    names::partitions_of_missing(
                        &client.pulsar.core,
                        &client.services().admin,
                        &client.session(),
                        &name,
                    )
                    .await?
                }
            }
        }
    };
    Ok(if name.partition.is_some() { 0 } else { partitions })
}

pub(crate) async fn lookup(client: Arc<Client>, request: pb::Lookup) {
    let mut response = pb::LookupResponse { request_id: request.request_id, ..Default::default() };
    match client.retrying(|| locate(&client, &request)).await {
        Ok(urls) => {
            let is_front =
                client.pulsar.core.config().addressing(PULSAR) == ListenerAddressing::Front;
            (response.url, response.tls_url) = Some(urls).unzip();
            response.set_outcome(Outcome::Connect);
            response.authoritative = Some(true);
            // The client then stays at the address that it has dialed, and the URL only names its connection.
            response.proxy_through_service_url = Some(is_front);
        }
        Err(refusal) => {
            (response.error, response.message) = Some(lookup_error(&client, refusal)).unzip();
            response.set_outcome(Outcome::Failed);
        }
    }
    client.out.reply(Kind::LookupResponse, &response);
}

async fn locate(client: &Client, request: &pb::Lookup) -> Result<(String, String), Refusal> {
    let name = names::resolve_topic(&client.pulsar.core, &client.session(), &request.topic).await?;
    let topic = match name.is_coordinator() {
        true => None,
        false => if_exists(client.session().lookup(&name.topic, name.segment()).await)?,
    };
    let core = &client.pulsar.core;
    let urls = match core.config().addressing(PULSAR) == ListenerAddressing::Front {
        true => connection_urls(core, &client.session()),
        false => service_urls(
            core,
            &client.session(),
            topic.as_ref().map(|topic| (topic, name.segment(), request.listener_name())),
        ),
    };
    urls.ok_or_else(|| {
        Refusal::new(Reason::MetadataUnavailable, "no broker with a Pulsar listener is registered")
    })
}

/// Lists all topics that the client may see. It matches its pattern itself.
pub(crate) fn list(client: &Client, request: &pb::Topics) {
    let request_id = request.request_id;
    match names(client, request) {
        Ok(topics) => {
            client.out.reply(Kind::TopicsResponse, &pb::TopicsResponse { request_id, topics });
        }
        Err(refusal) => client.fail(request_id, refusal),
    }
}

fn names(client: &Client, request: &pb::Topics) -> Result<Vec<String>, Refusal> {
    let (session, namespace) = (client.session(), native_namespace(&request.namespace)?);
    session.check_writable(&namespace)?;
    let (mut names, mut bytes) = (Vec::new(), 0);
    let is_of_mode = |topic: &Topic| match request.mode() {
        Mode::All => true,
        mode => names::is_persistent(&topic.name) == (mode == Mode::Persistent),
    };
    let (now_ms, mut listed) = (client.pulsar.core.now_ms(), Vec::new());
    // As for Kafka and native consumers, only a pattern with a tilde matches dead-letter topics.
    let is_meant = |topic: &Topic| request.pattern().contains('~') || !topic.holds_dead_letters();
    let topics = session.visible_topics(&namespace).filter(is_meant);
    let topics = topics.inspect(|topic| listed.push((topic.id, topic.created_at_ms)));
    // The client's pattern has the namespace as the client spells it.
    let ours = format!("://{}/", shown_namespace(&namespace.to_string()));
    let theirs = format!("://{}/", request.namespace);
    for name in topics.filter(is_of_mode).flat_map(|topic| PulsarTopic::all_of(&topic)) {
        let name = name.to_string().replacen(&ours, &theirs, 1);
        bytes += name.len() + 3; // its tag and length
        if bytes > client.pulsar.message_bytes {
            return Err(Refusal::request(format!(
                "the topic names of {namespace} exceed the largest frame; name the topics instead of a pattern"
            )));
        }
        names.push(name);
    }
    client.pulsar.discovered.note_poll(
        session.client_address(),
        namespace.clone(),
        &listed,
        now_ms,
    );
    Ok(names)
}

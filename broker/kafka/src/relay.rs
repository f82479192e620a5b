//! Requests that another broker has to answer, passed on in the client's name (S2); and the other end of that.

use std::{collections::BTreeMap, sync::Arc};

use futures::{
    FutureExt, StreamExt,
    stream::{self, BoxStream},
};
use geminga_kafka_protocol::{Code, Request as KafkaRequest, RequestHeader};
use geminga_managed_ledger::kafka::BYTES_MAX;
use geminga_proto::{
    ids::SegmentId,
    internal::v1::{
        KafkaAnswer, KafkaAppended, KafkaBatch, KafkaCall,
        kafka_relay_server::{KafkaRelay, KafkaRelayServer},
    },
    names::NamespaceName,
    reason::Reason,
};
use tokio::{
    sync::{Mutex, mpsc},
    time::timeout,
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    Kafka,
    append::{self, Appending},
    client::{Client, partition},
    failure::Failure,
    frames::CALL_BYTES_MAX,
    produce, requests,
};
use geminga_core::{
    config::REQUEST_BYTES_MAX, errors::Refusal, listener::Connection, relay::relayed,
};

/// Batches of one line that the owner has taken and not answered.
const IN_FLIGHT_MAX: usize = 256;

/// Asks the broker at this address.
pub(super) async fn call<R: KafkaRequest>(
    client: &Client,
    address: &str,
    request: &R,
    header: &RequestHeader,
) -> Result<R::Response, Failure> {
    let (shared, version) = (client.shared(), header.version);
    let call = KafkaCall {
        namespace: client.namespace.to_string(),
        key: R::KIND as i32,
        version: version.into(),
        client_id: header.client_id.clone(),
        body: R::KIND.encode(request, version).into_bytes(),
    };
    let asked = Box::pin(async {
        let mut peer = shared.peers.kafka(address, &client.connection.tenant()).await?;
        peer.call(relayed(shared, call, &client.connection))
            .await
            .map_err(|status| shared.peers.failed(address, &status))
    });
    // A lost host never answers, and a join may rightly wait for minutes.
    let (members, mut version_of_members) =
        (shared.ownership.members(), shared.ownership.members().version());
    let is_gone = |_: &u64| {
        members.with(|view| view.brokers.values().all(|member| member.address != address))
    };
    let answer = tokio::select! {
        biased;
        answer = asked => answer?.into_inner(),
        () = shared.draining.started() => return Err(Failure::new(Code::NOT_LEADER_OR_FOLLOWER, "the broker is stopping")),
        () = version_of_members.wait_for(is_gone).map(drop) => {
            return Err(Failure::new(Code::NOT_LEADER_OR_FOLLOWER, format!("the broker at {address} is gone")));
        }
    };
    shared.metrics.relayed.inc();
    shared.metrics.relayed_bytes.inc_by(answer.body.len() as u64);
    Ok(R::KIND.decode(answer.body, version).map_err(Refusal::internal)?)
}

/// A connection's streams of batches to other brokers, by address: each keeps their order.
#[derive(Default)]
pub(super) struct Lines(BTreeMap<String, Line>);

#[derive(Clone)]
struct Line {
    batches: mpsc::Sender<KafkaBatch>,
    /// Each batch reads the next one in its turn. None once one is missing: no later one would be its own.
    answers: Arc<Mutex<Option<Streaming<KafkaAppended>>>>,
}

impl Line {
    async fn open(client: &Client, address: &str) -> Result<Self, Refusal> {
        let shared = client.shared();
        let (batches, mut queued) = mpsc::channel(1);
        let request = relayed(
            shared,
            stream::poll_fn(move |context| queued.poll_recv(context)),
            &client.connection,
        );
        let answers =
            shared.peers.kafka(address, &client.connection.tenant()).await?.append(request).await;
        let answers = answers.map_err(|status| shared.peers.failed(address, &status))?.into_inner();
        shared.metrics.relayed.inc();
        Ok(Self { batches, answers: Arc::new(Mutex::new(Some(answers))) })
    }

    fn is_broken(&self) -> bool {
        self.batches.is_closed() || self.answers.try_lock().is_ok_and(|answers| answers.is_none())
    }
}

impl Lines {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) async fn send(
        &mut self,
        client: &Client,
        (id, address): (SegmentId, String),
        batch: KafkaBatch,
    ) -> Result<Appending, Failure> {
        let (shared, deadline) =
            (Arc::clone(client.shared()), client.shared().config.limits.unary_deadline);
        let unsent = || {
            Failure::new(Code::NOT_LEADER_OR_FOLLOWER, "the partition's owner takes no batch now")
        };
        self.0.retain(|_, line| !line.is_broken());
        shared.metrics.relayed_bytes.inc_by(batch.batch.len() as u64);
        let send = async {
            let line = match self.0.get(&address) {
                Some(line) => line.clone(),
                None => Line::open(client, &address).await?,
            };
            let is_sent = line.batches.send(batch).await.is_ok();
            Ok(is_sent.then_some(line))
        };
        let sent = timeout(deadline, shared.ownership.while_there((id, &address), send)).await;
        let Ok(Ok(Some(line))) = sent else { return Err(unsent()) };
        let answers = Arc::clone(&line.answers);
        self.0.insert(address.clone(), line);
        let answer = async move {
            let unknown = || {
                Failure::new(
                    Code::REQUEST_TIMED_OUT,
                    "the partition's owner did not answer; the batch may be stored",
                )
            };
            let mut answers = answers.lock().await;
            let mut stream = answers.take().ok_or_else(unknown)?;
            let next = shared.ownership.while_there((id, &address), stream.message().map(Ok));
            let Ok(Ok(Ok(Some(appended)))) = timeout(deadline, next).await else {
                return Err(unknown());
            };
            *answers = Some(stream);
            match Code(appended.code as i16) {
                Code::NONE => Ok(appended),
                code => Err(Failure {
                    code,
                    message: appended.message,
                    records: appended.refused_records,
                }),
            }
        };
        Ok(answer.boxed())
    }
}

/// The service.
pub struct RelayService(Arc<Kafka>);

impl RelayService {
    pub fn server(kafka: Arc<Kafka>) -> KafkaRelayServer<Self> {
        KafkaRelayServer::new(Self(kafka))
            .max_decoding_message_size(CALL_BYTES_MAX.max(BYTES_MAX) + REQUEST_BYTES_MAX)
    }

    /// Each request is then checked for the principal that it is made for.
    fn client<T>(&self, request: &Request<T>, namespace: Option<&str>) -> Result<Client, Refusal> {
        let connection = Connection::of(request, &self.0.shared.config.limits);
        if !connection.is_relayed() {
            return Err(Refusal::new(
                Reason::PermissionDenied,
                "only brokers of the cluster may relay",
            ));
        }
        connection.count_for(connection.tenant())?;
        let namespace = namespace
            .map_or_else(|| Ok(self.0.config().namespace.clone()), NamespaceName::parse)?;
        Ok(Client { kafka: Arc::clone(&self.0), connection, namespace, share: Default::default() })
    }
}

#[tonic::async_trait]
impl KafkaRelay for RelayService {
    async fn call(&self, request: Request<KafkaCall>) -> Result<Response<KafkaAnswer>, Status> {
        let answer = async {
            let client = self.client(&request, Some(&request.get_ref().namespace))?;
            let KafkaCall { key, version, client_id, body, .. } = request.into_inner();
            let header = RequestHeader {
                key: key as i16,
                version: version as i16,
                correlation_id: 0,
                client_id,
            };
            let answer = requests::answer(&client, &header, body)
                .await
                .map_err(|why| Refusal::request(why.to_string()))?;
            Ok(KafkaAnswer { body: answer.body.into_bytes() })
        };
        answer.await.map(Response::new).map_err(|refusal| self.0.shared.refused(refusal))
    }

    type AppendStream = BoxStream<'static, Result<KafkaAppended, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<KafkaBatch>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let shared = Arc::clone(&self.0.shared);
        let client = self.client(&request, None).map_err(|refusal| shared.refused(refusal))?;
        let batches =
            request.into_inner().take_until(async move { shared.draining.started().await });
        let batches = batches.scan((), |(), batch| std::future::ready(batch.ok()));
        let handed = batches.then(move |batch| take(client.clone(), batch).boxed());
        Ok(Response::new(handed.buffered(IN_FLIGHT_MAX).map(Ok).boxed()))
    }
}

/// Hands a batch over, and gives what waits for its outcome.
async fn take(
    client: Client,
    KafkaBatch { topic, segment, batch, follows }: KafkaBatch,
) -> futures::future::BoxFuture<'static, KafkaAppended> {
    let handed = async {
        let topic = produce::topic(&client, &topic, segment.cast_signed()).await?;
        let segment = client.here(partition(&topic, segment.cast_signed())?).await?;
        // It lies in a receive buffer, which the caches would keep alive.
        append::hand_over(&client, (&topic, segment), batch[..].to_vec().into(), follows).await
    };
    let handed = handed.await;
    let outcome = async move {
        let outcome = async { handed?.0.await }.await;
        outcome.unwrap_or_else(|Failure { code, message, records }| KafkaAppended {
            code: code.0.into(),
            message,
            refused_records: records,
            ..KafkaAppended::default()
        })
    };
    outcome.boxed()
}

//! Carries out each request with the Rust SDK.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use futures::{FutureExt, StreamExt, future::LocalBoxFuture};
use geminga_client::{
    Batching, Client, Compression, Consumer, Error, HalfProducer, Partitioner, Producer, Pulled,
    Reader, Receipt, Received, Schemas, SubscriptionName, Transaction, namespace_name,
    opentelemetry::trace::FutureExt as _, topic_name,
};
use geminga_proto::admin::v1::SplitSegmentRequest;
use serde_json::{Value, json};
use tokio::sync::{Mutex, oneshot};
use tokio_util::sync::CancellationToken;

use super::{
    json::{Fields, message},
    pool::{Job, Pool, context_of, show_all},
};

type Done = Result<Value, Error>;

#[derive(Clone)]
enum Object {
    Producer(Producer),
    Half(HalfProducer),
    /// The token ends a `receive` that waits when the source is closed.
    Source(Rc<Mutex<Option<Source>>>, CancellationToken),
    Received(Box<Received>),
    Batch(Rc<RefCell<Vec<Option<Received>>>>),
    Pool(Rc<Pool>),
    Job(Rc<Job>),
    Pulled(Rc<Vec<Pulled>>),
    Schemas(Schemas),
    /// The lock is fair, so the requests of a transaction keep their order.
    Transaction(Rc<Mutex<Option<Transaction>>>),
}

enum Source {
    Consumer(Consumer),
    Reader(Reader),
}

#[derive(Default)]
pub(super) struct Objects {
    client: RefCell<Option<Client>>,
    by_id: RefCell<BTreeMap<u64, Object>>,
    /// For each producer and source: the end of its last request's turn.
    turns: RefCell<BTreeMap<u64, oneshot::Receiver<()>>>,
}

/// Sets what the request names.
pub(super) fn set<B, T>(builder: B, value: Option<T>, setter: impl FnOnce(B, T) -> B) -> B {
    match value {
        Some(value) => setter(builder, value),
        None => builder,
    }
}

impl Objects {
    /// Takes the request's place in the order of its producer or source.
    pub(super) fn begin(&self, fields: Fields) -> LocalBoxFuture<'_, Done> {
        let context = match fields.number("job").map(|id| self.get(id)) {
            Some(Object::Job(job)) => job.context.clone(),
            _ => context_of(&fields.0["trace"]).unwrap_or_default(),
        };
        self.take_turn(fields).with_context(context).boxed_local()
    }

    fn take_turn(&self, fields: Fields) -> LocalBoxFuture<'_, Done> {
        if let Some(Object::Transaction(txn)) = fields.number("txn").map(|id| self.get(id)) {
            return async move { self.in_transaction(&txn, &fields).await }.boxed_local();
        }
        let closed = fields.number("object");
        if let Some(Object::Source(_, closing)) = closed.map(|id| self.get(id)) {
            closing.cancel();
        }
        let (turn, over) = oneshot::channel::<()>();
        let of = fields.number("producer").or(fields.number("source")).or(closed);
        let before = of.and_then(|of| self.turns.borrow_mut().insert(of, over));
        async move {
            if let Some(before) = before {
                let _dropped = before.await;
            }
            self.run(&fields, turn).await
        }
        .boxed_local()
    }

    async fn run(&self, fields: &Fields, turn: oneshot::Sender<()>) -> Done {
        if let Some(Object::Schemas(registry)) = fields.number("registry").map(|id| self.get(id)) {
            let record = match fields.number("message").map(|id| self.get(id)) {
                Some(Object::Received(one)) => one.record().clone(),
                _ => fields.record(),
            };
            return super::schemas::run(&registry, &record, fields).await;
        }
        if let Some(Object::Half(producer)) = fields.number("half").map(|id| self.get(id)) {
            return Box::pin(super::half::run(&producer, fields)).await;
        }
        match fields.name("op") {
            "connect" => *self.client.borrow_mut() = Some(connect(fields).await?),
            "disconnect" => drop((self.client.take(), self.by_id.take())),
            "usage" => {
                let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
                return Ok(json!({"tasks": tasks}));
            }
            "producer" => {
                self.keep(fields, Object::Producer(producer(&self.client(), fields).await?))
            }
            "half_producer" => {
                self.keep(fields, Object::Half(super::half::open(&self.client(), fields)?));
            }
            "consumer" | "reader" => {
                let source = Rc::new(Mutex::new(Some(source(&self.client(), fields).await?)));
                self.keep(fields, Object::Source(source, CancellationToken::new()));
            }
            "worker" => {
                let Source::Consumer(consumer) = source(&self.client(), fields).await? else {
                    panic!("no consumer")
                };
                self.keep(
                    fields,
                    Object::Pool(Rc::new(Pool::start(self.client(), consumer, fields))),
                );
            }
            "job" => {
                let Object::Pool(pool) = self.get(fields.id("worker")) else { panic!("no worker") };
                let job = Rc::new(pool.job().await?);
                self.keep(fields, Object::Job(Rc::clone(&job)));
                return Ok(job.shown.clone());
            }
            "finish" => {
                let Object::Job(job) = self.get(fields.id("job")) else { panic!("no job") };
                job.finish(fields);
            }
            "cancelled" => {
                let Object::Job(job) = self.get(fields.id("job")) else { panic!("no job") };
                job.dropped.cancelled().await;
            }
            "send" if fields.0["unobserved"] == true => {
                drop(self.producer(fields).send_record(fields.record()).await?);
            }
            "send" => {
                let pending = self.producer(fields).send_record(fields.record()).await?;
                drop(turn);
                return pending.await.map(show_receipt);
            }
            "transaction" => {
                let txn = self.client().transaction();
                let txn = set(txn, fields.text("namespace"), |b, name| b.namespace(name));
                let txn = set(txn, fields.time("timeout_ms"), |b, time| b.timeout(time));
                let txn = set(txn, fields.text("transactional_id"), |b, id| b.transactional_id(id));
                self.keep(
                    fields,
                    Object::Transaction(Rc::new(Mutex::new(Some(txn.begin().await?)))),
                );
            }
            "schemas" => {
                let namespace = namespace_name(fields.name("namespace"))?;
                self.keep(fields, Object::Schemas(self.client().schemas(&namespace)));
            }
            "send_typed" | "receive_typed" => {
                return super::typed::run(&self.client(), fields).await;
            }
            "flush" => self.producer(fields).flush().await?,
            "receive" | "receive_batch" => return self.receive(fields).await,
            "pull" => return self.pull(fields).await,
            "request" => {
                let (client, within) =
                    (self.client(), fields.time("timeout_ms").unwrap_or_default());
                let reply = client.request(fields.name("topic"), fields.record(), within).await?;
                return Ok(message(
                    geminga_client::MessageId { segment: 0, offset: 0 },
                    &reply,
                    0,
                    0,
                ));
            }
            "reply" => {
                let Object::Received(one) = self.get(fields.id("message")) else {
                    panic!("no message")
                };
                return Ok(json!({"taken": one.reply(fields.record()).await?}));
            }
            "settle" => self.settle(fields).await?,
            "close" => match self.get(fields.id("object")) {
                Object::Producer(producer) => producer.close().await?,
                Object::Half(producer) => producer.close().await,
                Object::Pool(pool) => pool.close().await?,
                Object::Source(source, _) => {
                    if let Some(Source::Consumer(consumer)) = source.lock().await.take() {
                        consumer.close().await?;
                    }
                }
                _ => panic!("a message cannot be closed"),
            },
            _ => return administer(&self.client(), fields).await,
        }
        Ok(json!({}))
    }

    async fn in_transaction(&self, txn: &Mutex<Option<Transaction>>, fields: &Fields) -> Done {
        let mut slot = txn.lock().await;
        let txn = slot.as_mut().ok_or(Error::Closed)?;
        match fields.name("op") {
            "send" => {
                let sending = txn.send_record(&self.producer(fields), fields.record()).await?;
                drop(slot);
                return sending.await.map(show_receipt);
            }
            "settle" => match self.message(fields) {
                Object::Received(one) => txn.accept(&one),
                Object::Pulled(all) => txn.accept_pulled(&all[fields.id("index") as usize]).await?,
                _ => panic!("no message"),
            },
            "flush" => txn.flush().await?,
            "commit" => slot.take().expect("it is open").commit().await?,
            "abort" => slot.take().expect("it is open").abort().await?,
            other => panic!("{other} is no op of a transaction"),
        }
        Ok(json!({}))
    }

    fn client(&self) -> Client {
        self.client.borrow().clone().expect("connect comes first")
    }

    fn get(&self, id: u64) -> Object {
        self.by_id.borrow()[&id].clone()
    }

    /// The message that a request names, which may be one of a batch.
    fn message(&self, fields: &Fields) -> Object {
        match self.get(fields.id("message")) {
            Object::Batch(all) => {
                let one = &mut all.borrow_mut()[fields.id("index") as usize];
                // A copy that stayed would count as in work.
                let one =
                    if fields.text("verb") == Some("extend") { one.clone() } else { one.take() };
                Object::Received(Box::new(one.expect("it is not settled")))
            }
            other => other,
        }
    }

    fn keep(&self, fields: &Fields, object: Object) {
        self.by_id.borrow_mut().insert(fields.id("id"), object);
    }

    fn producer(&self, fields: &Fields) -> Producer {
        let Object::Producer(producer) = self.get(fields.id("producer")) else {
            panic!("no producer")
        };
        producer
    }

    async fn receive(&self, fields: &Fields) -> Done {
        let Object::Source(source, closing) = self.get(fields.id("source")) else {
            panic!("no source")
        };
        let next = async {
            match source.lock().await.as_mut().ok_or(Error::Closed)? {
                Source::Consumer(consumer) if fields.name("op") == "receive_batch" => {
                    let wait = fields.time("wait_ms").unwrap_or_default();
                    let all =
                        consumer.receive_batch(fields.id("messages_max") as usize, wait).await?;
                    let shown = json!({"messages": show_all(&all)});
                    let all = RefCell::new(all.into_iter().map(Some).collect());
                    self.keep(fields, Object::Batch(Rc::new(all)));
                    Ok(shown)
                }
                Source::Consumer(consumer) => {
                    let one = consumer.next().await.ok_or(Error::Closed)??;
                    let shown = message(one.id, one.record(), one.publish_time_ms, one.attempt);
                    self.keep(fields, Object::Received(Box::new(one)));
                    Ok(shown)
                }
                Source::Reader(reader) => {
                    let one = reader.next_record().await.ok_or(Error::Closed)??;
                    Ok(message(one.id, &one.record, one.publish_time_ms, 0))
                }
            }
        };
        closing.run_until_cancelled(next).await.unwrap_or(Err(Error::Closed))
    }

    async fn pull(&self, fields: &Fields) -> Done {
        let pull = self.client().pull(fields.name("topic"), fields.name("subscription"));
        let pull = set(pull, fields.number("messages_max"), |b, most| b.messages_max(most as u32));
        let pull = set(pull, fields.time("wait_ms"), |b, time| b.wait(time));
        let pulled = set(pull, fields.time("lease_ms"), |b, time| b.lease(time)).send().await?;
        let show = |one: &Pulled| {
            message(one.message.id, one.record(), one.message.publish_time_ms, one.attempt)
        };
        let messages: Vec<_> = pulled.iter().map(show).collect();
        self.keep(fields, Object::Pulled(Rc::new(pulled)));
        Ok(json!({"messages": messages}))
    }

    async fn settle(&self, fields: &Fields) -> Result<(), Error> {
        let (id, verb, time) = (fields.id("message"), fields.name("verb"), fields.time("ms"));
        match self.message(fields) {
            Object::Received(one) => {
                if verb != "extend" && fields.number("index").is_none() {
                    self.by_id.borrow_mut().remove(&id);
                }
                match verb {
                    "accept" => one.accept(),
                    "accept_up_to" => one.accept_up_to(),
                    "release" if fields.text("reason").is_some() => {
                        one.release_with(fields.name("reason"), time)
                    }
                    "release" => time.map_or_else(|| one.release(), |time| one.release_after(time)),
                    "give_back" => one.give_back(time.unwrap_or_default()),
                    "reject" => one.reject(fields.name("reason")),
                    "extend" => one.extend(time.unwrap_or_default()),
                    other => panic!("{other} is no verb"),
                }
                .await
            }
            Object::Pulled(all) => {
                let one = &all[fields.id("index") as usize];
                match verb {
                    "accept" => one.accept().await,
                    "release" if fields.text("reason").is_some() => {
                        one.release_with(fields.name("reason"), time).await
                    }
                    "release" => one.release(time).await,
                    "reject" => one.reject(fields.name("reason")).await,
                    "extend" => one.extend(time.unwrap_or_default()).await,
                    other => panic!("{other} is no verb of a pull"),
                }
            }
            _ => panic!("no message"),
        }
    }
}

pub(super) fn show_receipt(receipt: Receipt) -> Value {
    let (segment, offset) = (receipt.segment, receipt.id.map(|id| id.offset));
    json!({"segment": segment, "offset": offset, "duplicate": receipt.duplicate})
}

async fn connect(fields: &Fields) -> Result<Client, Error> {
    let client = Client::builder().server(fields.name("servers"));
    let client = set(client, fields.text("token"), |b, token| b.token(token));
    let client = set(client, fields.text("token_file"), |b, path| b.token_file(path));
    let client = set(client, fields.text("ca_file"), |b, path| b.ca_file(path));
    let client = set(client, fields.text("zone"), |b, zone| b.zone(zone));
    let identity = fields.text("cert_file").zip(fields.text("key_file"));
    let client = set(client, identity, |b, (cert, key)| b.certificate(cert, key));
    let client = set(client, fields.time("heartbeat_ms"), |b, time| b.heartbeat(time));
    set(client, fields.time("open_timeout_ms"), |b, time| b.open_timeout(time)).build().await
}

async fn producer(client: &Client, fields: &Fields) -> Result<Producer, Error> {
    let usual = Batching::default();
    let batching = Batching {
        messages_max: fields
            .number("batch_messages_max")
            .map_or(usual.messages_max, |n| n as usize),
        linger: fields.time("linger_ms").unwrap_or(usual.linger),
        ..usual
    };
    let compression = match fields.text("compression") {
        Some("lz4") => Compression::Lz4,
        Some("zstd") => Compression::Zstd,
        _ => Compression::default(),
    };
    let producer =
        client.producer(fields.name("topic")).batching(batching).compression(compression);
    let producer = set(producer, fields.text("name"), |b, name| b.name(name));
    let producer = set(producer, fields.number("memory_bytes"), |b, bytes| b.memory_bytes(bytes));
    set(producer, fields.time("message_timeout_ms"), |b, time| b.message_timeout(time))
        .build()
        .await
}

async fn source(client: &Client, fields: &Fields) -> Result<Source, Error> {
    let topic = fields.name("topic");
    if fields.name("op") == "reader" {
        let reader = client.reader(topic).start(fields.position("from"));
        let reader = set(reader, fields.text("filter"), |b, filter| b.filter(filter));
        return Ok(Source::Reader(reader.build().await?));
    }
    let consumer = client.consumer(topic, fields.name("subscription"));
    let consumer = set(consumer, fields.text("name"), |b, name| b.name(name));
    let consumer = set(consumer, fields.start(), |b, start| b.start(start));
    let consumer = set(consumer, fields.settings(), |b, settings| b.settings(settings));
    let consumer = set(consumer, fields.queue(), |b, queue| b.queue(queue));
    let bytes = fields.number("window_bytes").unwrap_or(8 << 20);
    let consumer = set(consumer, fields.number("window_messages"), |b, most| b.window(most, bytes));
    let consumer = set(consumer, fields.time("stop_timeout_ms"), |b, time| b.stop_timeout(time));
    let time = fields.time("processing_time_max_ms");
    Ok(Source::Consumer(set(consumer, time, |b, time| b.processing_time_max(time)).build().await?))
}

async fn administer(client: &Client, fields: &Fields) -> Done {
    let admin = client.admin();
    let topic = || topic_name(fields.name("topic"));
    let subscription = || SubscriptionName::parse(fields.name("subscription"));
    let segments = || fields.id("segments") as u32;
    match fields.name("op") {
        "create_topic" if fields.text("partitioner") == Some("kafka") => {
            drop(admin.create_topic_as(&topic()?, segments(), Partitioner::Kafka).await?);
        }
        "create_topic" => drop(admin.create_topic(&topic()?, segments()).await?),
        "grow_topic" => drop(admin.grow_topic(&topic()?, segments()).await?),
        "split_segment" => {
            let (name, segment) = (topic()?.to_string(), fields.id("segment") as u32);
            let request = SplitSegmentRequest { name, segment, ..SplitSegmentRequest::default() };
            admin.split_segment(request).await?;
        }
        "skip_barrier" => drop(admin.skip_barrier(&topic()?, &subscription()?, None).await?),
        "delete_topic" => admin.delete_topic(&topic()?).await?,
        "list_topics" => {
            let topics = admin.list_topics(&namespace_name(fields.name("namespace"))?).await?;
            let names: Vec<_> = topics.into_iter().map(|topic| topic.name).collect();
            return Ok(json!({"topics": names}));
        }
        "create_subscription" => {
            let (start, settings) = (fields.start().unwrap_or_default(), fields.settings());
            admin
                .create_subscription_with(
                    &topic()?,
                    &subscription()?,
                    start,
                    settings,
                    fields.queue(),
                )
                .await?;
        }
        "update_subscription" => {
            let (settings, queue) = (fields.settings().unwrap_or_default(), fields.queue());
            admin.update_subscription_with(&topic()?, &subscription()?, settings, queue).await?;
        }
        "purge" => {
            let purged = admin.purge_subscription(&topic()?, &subscription()?).await?;
            return Ok(json!({"messages": purged}));
        }
        "backlog" => {
            let messages = admin.backlog(&topic()?, &subscription()?).await?;
            return Ok(json!({"messages": messages}));
        }
        "peek" => {
            let (from, most) = (fields.position("from"), fields.id("messages_max") as u32);
            let peeked = client.peek_records(fields.name("topic"), 0, from, most).await?;
            let stored = peeked.messages.iter();
            let shown = stored.map(|one| message(one.id, &one.record, one.publish_time_ms, 0));
            let messages: Vec<_> = shown.collect();
            return Ok(json!({"messages": messages, "stable_offset": peeked.stable_offset}));
        }
        "seek" => {
            let (topic, subscription) = (fields.name("topic"), fields.name("subscription"));
            client.seek(topic, subscription, None, fields.position("to")).await?;
        }
        other => panic!("{other} is no op"),
    }
    Ok(json!({}))
}

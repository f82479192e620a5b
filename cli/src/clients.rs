//! `geminga client`: lists and disconnects connected clients.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use geminga_client::{Admin, topic_name};
use geminga_proto::admin::v1::{ClientActivity, ClientOrder, ConnectedClient, ListClientsRequest};
use serde_json::{Value, json};

use super::{Code, Failure, Format, Global, output};

const COLUMNS: [&str; 9] =
    ["id", "protocol", "address", "principal", "library", "name", "in/s", "out/s", "topics"];
const TOPICS_SHOWN: usize = 3;
const PAGE_SIZE: usize = 200;

#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// List the connections of all protocols and brokers, with their topics and messages per second.
    Ls(ListArgs),
    /// Show one connection with its producers and consumers.
    Describe {
        /// The id, as `ls` prints it.
        id: String,
    },
    /// Close a connection. A client that still runs connects again.
    Disconnect {
        /// The id, as `ls` prints it.
        id: String,
    },
}

#[derive(Debug, Args)]
pub struct ListArgs {
    /// Only clients with this text in their id, protocol, address, principal, library, name or topics.
    text: Option<String>,
    /// Only the producers and consumers of this topic.
    #[arg(long)]
    topic: Option<String>,
    /// Only the consumers of subscriptions with this name.
    #[arg(long, value_name = "NAME")]
    sub: Option<String>,
    /// Only the client of this consumer, as `sub explain` names it.
    #[arg(long, value_name = "NAME")]
    consumer: Option<String>,
    /// List the clients with the most messages per second first.
    #[arg(long)]
    busiest: bool,
    /// The most clients to list.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

pub(crate) async fn run(command: ClientCommand, global: &Global) -> Result<(), Failure> {
    let admin = global.client().await?.admin();
    match command {
        ClientCommand::Ls(args) => list(&admin, args, global.output).await,
        ClientCommand::Describe { id } => {
            let request = ListClientsRequest { id: id.clone(), ..ListClientsRequest::default() };
            let listed = admin.clients(request).await?;
            if let Some(broker) = listed.silent_brokers.first() {
                let message = format!("the client's broker {broker} did not answer");
                return Err(Failure::new(Code::Unavailable, message, "geminga broker ls"));
            }
            let found = listed.clients.iter().find(|client| client.id == id);
            output::object(global.output, &document(found.ok_or_else(|| not_found(&id))?))
        }
        ClientCommand::Disconnect { id } => {
            if !admin.disconnect_client(&id).await? {
                return Err(not_found(&id));
            }
            output::note(&format!("{id} is disconnected"));
            Ok(())
        }
    }
}

fn not_found(id: &str) -> Failure {
    let message = format!("client {id} is not connected, or is outside your grants");
    Failure::new(Code::NotFound, message, "geminga client ls")
}

async fn list(admin: &Admin, args: ListArgs, format: Format) -> Result<(), Failure> {
    let order = if args.busiest { ClientOrder::Rate } else { ClientOrder::Unspecified };
    let mut request = ListClientsRequest {
        contains: args.text.unwrap_or_default(),
        subscription: args.sub.unwrap_or_default(),
        consumer: args.consumer.unwrap_or_default(),
        order: order.into(),
        ..ListClientsRequest::default()
    };
    if let Some(topic) = &args.topic {
        request.topic = topic_name(topic)?.to_string();
    }
    let (mut rows, mut notes, limit) = (Vec::<Value>::new(), BTreeSet::new(), args.limit as usize);
    loop {
        request.page_size = (limit - rows.len()).min(PAGE_SIZE) as u32;
        let page = admin.clients(request.clone()).await?;
        rows.extend(page.clients.iter().map(if format == Format::Table { row } else { document }));
        for broker in &page.silent_brokers {
            notes.insert(format!(
                "broker {broker} is silent or outdated, so its clients are missing"
            ));
        }
        if page.next_page_token.is_empty() {
            break;
        }
        if rows.len() >= limit {
            notes.insert(format!("{limit} of {} clients; raise --limit for more", page.total));
            break;
        }
        request.page_token = page.next_page_token;
    }
    output::list(format, &COLUMNS, rows)?;
    notes.iter().for_each(|note| output::note(note));
    Ok(())
}

fn rate(per_s: f64) -> f64 {
    (per_s * 10.0).round() / 10.0
}

fn row(client: &ConnectedClient) -> Value {
    let short = |one: &ClientActivity| {
        let topic = if one.topic.is_empty() { "others" } else { &one.topic };
        match one.subscription.as_str() {
            _ if one.is_producer => format!("to {topic}"),
            "" => format!("from {topic}"),
            // A Kafka group belongs to a namespace.
            group if topic.split('/').count() == 2 => format!("group {group} in {topic}"),
            subscription => format!("from {topic}:{subscription}"),
        }
    };
    let mut topics: Vec<String> = client.activities.iter().take(TOPICS_SHOWN).map(short).collect();
    let more = client.activity_count.saturating_sub(TOPICS_SHOWN as u64);
    topics.extend((more > 0).then(|| format!("{more} more")));
    let mut row = document(client);
    row["in/s"] = rate(client.published_messages_per_s).into();
    row["out/s"] = rate(client.delivered_messages_per_s).into();
    row["topics"] = topics.into();
    row
}

fn document(client: &ConnectedClient) -> Value {
    let activity = |one: &ClientActivity| {
        json!({
            "role": if one.is_producer { "producer" } else { "consumer" },
            "topic": one.topic,
            "subscription": one.subscription,
            "consumer": one.consumer,
            "messages": one.messages,
            "bytes": one.bytes,
            "messages_per_s": rate(one.messages_per_s),
            "bytes_per_s": one.bytes_per_s as u64,
        })
    };
    json!({
        "id": client.id,
        "broker": client.broker,
        "protocol": client.protocol,
        "address": client.address,
        "principal": client.principal,
        "library": client.library,
        "name": client.name,
        "tenant": client.tenant,
        "since": output::time(client.since_ms),
        "published_messages_per_s": rate(client.published_messages_per_s),
        "published_bytes_per_s": client.published_bytes_per_s as u64,
        "delivered_messages_per_s": rate(client.delivered_messages_per_s),
        "delivered_bytes_per_s": client.delivered_bytes_per_s as u64,
        "activity_count": client.activity_count,
        "activities": client.activities.iter().map(activity).collect::<Value>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kafka_group_is_not_shown_as_a_subscription() {
        let of = |topic: &str| ClientActivity {
            topic: topic.to_owned(),
            subscription: "s".to_owned(),
            ..ClientActivity::default()
        };
        let activities = vec![of("a/b"), of("a/b/c")];
        let client = ConnectedClient { activities, ..ConnectedClient::default() };
        assert_eq!(row(&client)["topics"], json!(["group s in a/b", "from a/b/c:s"]));
    }
}

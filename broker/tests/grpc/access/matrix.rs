//! Every request, by every kind of caller, on every way (S1, S2). `matrix.txt` has the verdicts.

use geminga_proto::{FILE_DESCRIPTOR_SET, names::TopicName, reason::Reason};
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use super::{Headers, on};
use crate::{
    harness::{Cluster, open_consume, reason},
    rest,
};

/// Beside these, `B` is a broker and `-` is nobody.
const USERS: [(&str, &[&str]); 10] = [
    ("n", &[]),
    ("o", &["admin ab"]),
    ("v", &["view a"]),
    ("p", &["publish a"]),
    ("c", &["consume a"]),
    ("s", &["consume a/b/t:s"]),
    ("m", &["manage a"]),
    ("O", &["operate /"]),
    ("a", &["admin a"]),
    ("A", &["admin /"]),
];

async fn by_grpc(
    cluster: &Cluster,
    headers: Headers,
    method: &MethodDescriptor,
    json: &str,
) -> Option<Reason> {
    let message =
        DynamicMessage::deserialize(method.input(), &mut serde_json::Deserializer::from_str(json))
            .expect(json);
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name())
        .parse()
        .expect("a path");
    let mut grpc = Grpc::new(cluster.sending(headers).await.channel);
    grpc.ready().await.expect("connected");
    let first = async {
        grpc.server_streaming(tonic::Request::new(message), path, ProstCodec::<_, ()>::default())
            .await?
            .into_inner()
            .message()
            .await
    };
    first.await.err().map(|status| reason(&status))
}

async fn by_rest(cluster: &Cluster, headers: Headers, line: &str, json: &str) -> Option<Reason> {
    let (words, headers): (Vec<_>, _) = (
        line.split(' ').collect(),
        headers.with("content-type", "application/json").0.into_headers(),
    );
    let headers: Vec<_> = headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.to_str().expect("ASCII")))
        .collect();
    let body = words.get(2).copied().unwrap_or(if words[0].starts_with('P') { json } else { "" });
    let (.., answer) =
        rest::call(cluster, words[0], &format!("/v1{}", words[1]), &headers, body.as_bytes()).await;
    Reason::parse(answer["error"]["reason"].as_str()?)
}

/// Makes again what the rows before have deleted.
async fn furnish(cluster: &Cluster) {
    let (admin, topic) = (cluster.admin().await, TopicName::parse("a/b/t").expect("a name"));
    admin.create_tenant(topic.namespace().tenant()).await.expect("made");
    admin.create_namespace(topic.namespace(), None).await.expect("made");
    admin.create_topic(&topic, 1).await.expect("made");
    let _or_busy = cluster.client().await.open_consumer(open_consume("a/b/t", "s")).await;
}

#[tokio::test]
async fn every_request_is_allowed_to_just_those_whom_the_matrix_names_directly_relayed_and_by_rest()
{
    let cluster = Cluster::start_with(on).await;
    let key = cluster.relay_key().await;
    let mut callers = vec![
        ("-", "anonymous".to_owned(), Headers::default()),
        ("B", "broker".to_owned(), Headers::default().signed(&key, 0)),
    ];
    for (user, grants) in USERS {
        callers.push((
            user,
            format!("user:{user}"),
            Headers::bearer(&cluster.user(user, grants).await),
        ));
    }
    let table = include_str!("matrix.txt").replace("HASH", &"0".repeat(64));
    let rows: Vec<Vec<_>> =
        table.lines().skip(1).map(|row| row.split('|').map(str::trim).collect()).collect();
    let (pool, mut wrong) =
        (DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect("sound"), Vec::new());
    // Requests relayed for Kafka clients need the permissions of the original requests: see kafka/access.rs.
    // Those of another cluster's mirror have no path in REST: see standby/mirrors.rs.
    let services =
        pool.services().filter(|service| !["KafkaRelay", "MirrorSource"].contains(&service.name()));
    for method in services.flat_map(|service| service.methods().collect::<Vec<_>>()) {
        // The names of their calls are those of other services too.
        let service = match method.parent_service().name() {
            "Schemas" => "Schemas.",
            "HalfMessages" => "Half.",
            "StagedPayloads" => "Staged.",
            _ => "",
        };
        let name = format!("{service}{}", method.name());
        let its: Vec<_> = rows.iter().filter(|row| row[0] == name).collect();
        assert!(!its.is_empty(), "{name} has no row");
        for row in its {
            let [call, may, json, line] = row[..] else { panic!("{row:?}") };
            assert!(
                !line.is_empty() || method.is_server_streaming() || may == "B",
                "{call} has a path in REST"
            );
            furnish(&cluster).await;
            for (letter, principal, headers) in &callers {
                let mut answers =
                    vec![("direct", by_grpc(&cluster, headers.clone(), &method, json).await)];
                if may != "*" {
                    answers.push((
                        "relayed",
                        by_grpc(
                            &cluster,
                            Headers::default().relayed_for(principal).signed(&key, 0),
                            &method,
                            json,
                        )
                        .await,
                    ));
                }
                if !line.is_empty() {
                    answers.push(("REST", by_rest(&cluster, headers.clone(), line, json).await));
                }
                let is_allowed = may.contains(letter) || (may == "*" && *letter != "-");
                for (way, answer) in answers {
                    let is_refused = answer == Some(Reason::PermissionDenied)
                        || answer == Some(Reason::Unauthenticated);
                    if is_refused == is_allowed
                        || (answer == Some(Reason::Unauthenticated) && *letter != "-")
                    {
                        wrong.push(format!("{call} {json} by {principal}, {way}: {answer:?}"));
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

//! Logins by name: passwords, RocketMQ's signatures and Pulsar's JWTs.

use std::{fs, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use geminga_proto::{
    access::TokenHash,
    admin::v1::{
        CredentialKind, NewCredential, SetUserRequest, WhoAmIRequest, access_client::AccessClient,
    },
    reason::Reason,
    v1::{OpenPublish, Route},
};
use geminga_runtime::secret::Secret;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use rcgen::PublicKeyData;
use serde_json::json;

use super::{Headers, TOPIC, name, on};
use crate::{
    harness::{Cluster, Pair, refused},
    newer::kill_and_hold_level,
    pulsar::{
        self,
        client::{JAVA, Wire},
    },
};

const WRONG: &str = "the user or the password is wrong";

fn basic(login: &str) -> Headers {
    Headers::default().with("authorization", &format!("Basic {}", BASE64_STANDARD.encode(login)))
}

fn user(name: &str, password: &str) -> SetUserRequest {
    let credentials = vec![NewCredential::new(CredentialKind::Password, password)];
    SetUserRequest { name: format!("user:{name}"), credentials, ..Default::default() }
}

async fn set(cluster: &Cluster, request: SetUserRequest) {
    cluster.admin().await.set_user(request).await.expect("set");
}

/// The principal, or the refusal's message.
async fn who(cluster: &Cluster, headers: Headers) -> String {
    let mut access = AccessClient::new(cluster.sending(headers).await.channel);
    match access.who_am_i(WhoAmIRequest {}).await {
        Ok(answer) => answer.into_inner().principal,
        Err(status) => status.message().to_owned(),
    }
}

#[tokio::test]
async fn a_password_works_under_its_own_name_is_hashed_once_and_is_not_audited() {
    let audit = tempfile::NamedTempFile::new().expect("made");
    let cluster = Cluster::start_with(|config| {
        on(config);
        config.auth.audit_file = Some(audit.path().to_owned());
    })
    .await;
    set(&cluster, user("ann", " sesame: ü")).await;
    set(&cluster, user("bob", "gmt_sesame")).await;
    for login in ["ann: sesame: ü", "ann: sesame: ü", "ann@public/default: sesame: ü"] {
        assert_eq!(who(&cluster, basic(login)).await, "user:ann");
    }
    assert_eq!(cluster.metric("geminga_broker_auth_password_hashes_total"), 1);
    assert_eq!(who(&cluster, basic("bob:gmt_sesame")).await, "user:bob");
    let token = cluster.user("ann", &[]).await;
    assert_eq!(who(&cluster, basic(&format!("user:any:{token}"))).await, "user:ann");
    for login in ["ann:sesame", "bob: sesame: ü", "sesame: sesame: ü"] {
        assert_eq!(who(&cluster, basic(login)).await, WRONG);
    }
    let lines = fs::read_to_string(audit.path()).expect("written");
    assert!(lines.contains("SetUserRequest") && !lines.contains("sesame"), "{lines}");
}

#[tokio::test]
async fn a_repeated_wrong_password_counts_once_and_works_when_it_is_set() {
    let cluster = Cluster::start_with(on).await;
    set(&cluster, user("a", "right")).await;
    let stale = (0..20).map(|_| who(&cluster, basic("a:stale")));
    assert_eq!(futures::future::join_all(stale).await, [WRONG; 20]);
    assert_eq!(cluster.metric("geminga_broker_auth_password_hashes_total"), 1);
    assert_eq!(who(&cluster, basic("a:right")).await, "user:a");
    set(&cluster, user("a", "stale")).await;
    assert_eq!(who(&cluster, basic("a:stale")).await, "user:a");
}

#[tokio::test]
async fn a_rotation_ends_only_the_relayed_streams_of_the_old_password() {
    let pair = Pair::start(on).await;
    let cluster = &pair.cluster;
    cluster.client().await.topic(TOPIC, 16).await;
    let segment = pair.segment_of_other(TOPIC).await;
    cluster.grant("user:a publish public").await;
    set(cluster, user("a", "old")).await;
    set(cluster, SetUserRequest { keep_others: true, ..user("a", "new") }).await;
    let open = OpenPublish {
        topic: TOPIC.into(),
        segment,
        route: Route::Relay.into(),
        ..OpenPublish::default()
    };
    let mut old =
        cluster.sending(basic("a:old")).await.open_producer(open.clone()).await.expect("relayed");
    let mut new = cluster.sending(basic("a:new")).await.open_producer(open).await.expect("relayed");
    set(cluster, user("a", "new")).await;
    assert_eq!(refused(old.raw.reply().await), Reason::AccessEnded);
    assert_eq!(who(cluster, basic("a:old")).await, WRONG);
    new.publish(1, "x").await;
}

#[tokio::test]
async fn a_revocation_ends_an_idle_pulsar_connection_before_its_next_ping() {
    let cluster = Cluster::start_with(|config| {
        on(config);
        pulsar::listens(config);
        config.limits.keepalive_interval = Duration::from_secs(600);
    })
    .await;
    let token = cluster.user("a", &["view public"]).await;
    let mut idle = Wire::connect(cluster.broker(), JAVA, Some(&token)).await.expect("connected");
    let hash = TokenHash::of(&token);
    assert!(cluster.admin().await.revoke_token(&name("user:a"), &hash).await.expect("revoked"));
    assert!(idle.next_of(&[]).await.is_none());
}

#[tokio::test]
async fn a_login_name_belongs_to_one_user_and_a_home_stays_in_its_tenant() {
    let cluster = Cluster::start_with(on).await;
    let named = |own: &str, login: &str| SetUserRequest {
        login_name: Some(login.into()),
        ..user(own, "word")
    };
    cluster.grant("user:granted view public").await;
    set(&cluster, named("public/shop", "shop")).await;
    for login in ["shop:word", "public/shop:word"] {
        assert_eq!(who(&cluster, basic(login)).await, "user:public/shop");
    }
    let mut access = AccessClient::new(cluster.client().await.channel);
    let abroad =
        SetUserRequest { home_namespace: Some("other/ns".into()), ..user("public/shop", "word") };
    for (request, reason) in [
        (named("public/other", "shop"), Reason::AlreadyExists),
        (named("public/other", "granted"), Reason::AlreadyExists),
        (user("shop", "word"), Reason::AlreadyExists),
        (named("other", "public/next"), Reason::InvalidRequest),
        (abroad, Reason::InvalidRequest),
    ] {
        assert_eq!(refused(access.set_user(request).await), reason);
    }
    set(&cluster, named("public/shop", "")).await;
    set(&cluster, user("shop", "word")).await;
    assert_eq!(who(&cluster, basic("shop:word")).await, "user:shop");
}

#[tokio::test]
async fn a_key_pair_is_verified_by_its_signature() {
    let file = tempfile::NamedTempFile::new().expect("made");
    fs::write(&file, "k".repeat(32)).expect("written");
    let cluster = Cluster::start_with(|config| {
        on(config);
        config.auth.encryption_key_file = Some(file.path().to_owned());
    })
    .await;
    let credentials = vec![NewCredential::new(CredentialKind::SecretKey, "secret")];
    set(&cluster, SetUserRequest { credentials, ..user("ak", "") }).await;
    let header = "MQv2-HMAC-SHA1 Credential=ak//Rocketmq, SignedHeaders=x-mq-date-time, Signature=F362C6EEE72C80EF5F7B762C1B09229C3C8E8747";
    let at =
        |time: &str| Headers::default().with("authorization", header).with("x-mq-date-time", time);
    assert_eq!(who(&cluster, at("20260101T000000Z")).await, "user:ak");
    assert!(who(&cluster, at("20260101T000001Z")).await.contains("secret key is wrong"));
}

#[tokio::test]
async fn a_token_of_pulsar_needs_only_a_subject_and_a_configured_key() {
    let (directory, pair) = (
        tempfile::tempdir().expect("made"),
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("made"),
    );
    let [secret_file, public_file] = ["secret", "public"].map(|file| directory.path().join(file));
    fs::write(&secret_file, [0xfe; 64]).expect("written");
    fs::write(&public_file, pair.subject_public_key_info()).expect("written");
    let cluster = Cluster::start_with(|config| {
        on(config);
        config.auth.pulsar_secret_key_files = vec![secret_file];
        config.auth.pulsar_public_key_files = vec![public_file];
    })
    .await;
    let secret = |bytes: &[u8]| (Algorithm::HS256, EncodingKey::from_secret(bytes).expect("made"));
    let private = (Algorithm::ES256, EncodingKey::from_ec_der(&pair.serialize_der()));
    for ((algorithm, key), claims, expected) in [
        (secret(&[0xfe; 64]), json!({"sub": "app"}), "user:app"),
        (private, json!({"sub": "app"}), "user:app"),
        (
            secret(&[0xfe; 64]),
            json!({"sub": "app", "exp": 1}),
            "the credential of user:app has expired",
        ),
        (
            secret(&[0xfe; 64]),
            json!({"sub": "app", "aud": "other"}),
            "the token names another audience",
        ),
        (secret(&[0xfe; 64]), json!({"sub": "local:admin"}), "the token has a subject"),
        (
            secret(&pair.subject_public_key_info()),
            json!({"sub": "app"}),
            "the token names no issuer",
        ),
    ] {
        let token = encode(&Header::new(algorithm), &claims, &key).expect("signed");
        let answer = who(&cluster, Headers::bearer(&token)).await;
        assert!(answer.starts_with(expected), "{claims}: {answer}");
    }
}

#[tokio::test]
async fn the_default_user_is_an_admin_and_a_restart_does_not_reset_its_password() {
    fn with_default(config: &mut geminga_broker::BrokerConfig) {
        on(config);
        config.auth.default_user = Some((name("user:root"), Secret::new("first")));
    }
    let mut cluster = Cluster::start_with(with_default).await;
    let mut access = AccessClient::new(cluster.sending(basic("root:first")).await.channel);
    access.set_user(user("root", "second")).await.expect("it is an admin");
    cluster.kill().await;
    cluster.start_broker(|settings| with_default(&mut settings.broker)).await;
    assert_eq!(who(&cluster, basic("root:second")).await, "user:root");
    assert_eq!(who(&cluster, basic("root:first")).await, WRONG);
}

#[tokio::test]
async fn no_password_is_stored_while_an_older_broker_could_drop_it() {
    let mut cluster = Cluster::start().await;
    kill_and_hold_level(&mut cluster, 16).await;
    cluster.start_broker(|_| {}).await;
    let mut access = AccessClient::new(cluster.client().await.channel);
    assert_eq!(refused(access.set_user(user("a", "word")).await), Reason::InvalidRequest);
}

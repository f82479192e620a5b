//! Tokens of an issuer that the test runs (S12).

use std::sync::Arc;

use axum::{Json, Router, routing::get};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use geminga_broker::config::IssuerConfig;
use geminga_proto::{
    admin::v1::{UpdatePrincipalRequest, WhoAmIRequest, access_client::AccessClient},
    reason::Reason,
};
use geminga_runtime::{
    clock::{Clock, SystemClock},
    tasks::Tasks,
};
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, jwk::Jwk};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::on;
use crate::harness::{Cluster, reason, refused};

struct Key(&'static str, Algorithm, EncodingKey);

impl Key {
    fn new(id: &'static str) -> Self {
        Self(
            id,
            Algorithm::ES256,
            EncodingKey::from_ec_der(
                &rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
                    .expect("made")
                    .serialize_der(),
            ),
        )
    }

    fn secret(id: &'static str) -> Self {
        Self(id, Algorithm::HS256, EncodingKey::from_secret(&[7; 64]).expect("made"))
    }
}

struct World {
    cluster: Cluster,
    url: String,
    keys: Arc<Mutex<Value>>,
}

impl World {
    async fn start() -> Self {
        Self::start_with("").await
    }

    /// With more fields in the issuer's setting.
    async fn start_with(fields: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let keys = Arc::new(Mutex::new(Value::Null));
        let (about, served) =
            (json!({"issuer": url, "jwks_uri": format!("{url}/keys")}), Arc::clone(&keys));
        let routes = Router::new()
            .route("/.well-known/openid-configuration", get(Json(about)))
            .route("/keys", get(async move || Json(served.lock().clone())));
        Tasks::new("test")
            .spawn("issuer", async { axum::serve(listener, routes).await.expect("it serves") });
        let cluster = Cluster::start_with(|config| {
            on(config);
            crate::pulsar::listens(config);
            config.auth.issuers = vec![
                IssuerConfig::parse(&format!("name=corp url={url} {fields}"), "geminga")
                    .expect("sound"),
            ];
            config.auth.admins = vec![super::name("oidc:corp:boss")];
        });
        Self { cluster: cluster.await, url, keys }
    }

    fn publish(&self, keys: &[&Key]) {
        let jwk = |Key(id, algorithm, key): &&Key| {
            let mut jwk = Jwk::from_encoding_key(key, *algorithm).expect("a key");
            jwk.common.key_id = Some((*id).to_owned());
            jwk
        };
        *self.keys.lock() = json!({"keys": keys.iter().map(jwk).collect::<Vec<_>>()});
    }

    /// A good one, but for these claims.
    fn token(&self, key: &Key, changed: Value) -> String {
        self.token_of_type("JWT", key, changed)
    }

    fn token_of_type(&self, typ: &str, Key(id, algorithm, key): &Key, changed: Value) -> String {
        let mut claims = json!({"iss": self.url, "aud": ["x", "geminga"], "sub": "ann", "iat": now() - 5, "exp": now() + 600});
        claims
            .as_object_mut()
            .expect("claims")
            .extend(changed.as_object().cloned().unwrap_or_default());
        encode(
            &Header {
                kid: Some((*id).to_owned()),
                typ: Some(typ.to_owned()),
                ..Header::new(*algorithm)
            },
            &claims,
            key,
        )
        .expect("signed")
    }

    async fn who(&self, token: &str) -> Result<String, (Reason, String)> {
        let answer = AccessClient::new(self.cluster.showing(token).await.channel)
            .who_am_i(WhoAmIRequest {})
            .await;
        answer
            .map(|me| me.into_inner().principal)
            .map_err(|status| (reason(&status), status.message().to_owned()))
    }
}

fn now() -> u64 {
    SystemClock.now().0 / 1_000
}

#[tokio::test]
async fn a_pulsar_client_outlives_its_token_by_answering_the_challenge_as_the_same_principal() {
    use geminga_pulsar::codec::{Kind, pb};

    use crate::pulsar::client::{JAVA, Wire, producer, single};

    let (world, key) = (World::start().await, Key::new("one"));
    world.publish(&[&key]);
    let short = world.token(&key, json!({"sub": "boss", "exp": now() + 5}));
    let mut wires = Vec::new();
    for _principal in 0..2 {
        let wire = Wire::connect(world.cluster.broker(), JAVA, Some(&short)).await;
        wires.push(wire.expect("connected"));
    }
    wires[0].open(&producer(0, "t")).await.expect("opened");
    for (wire, subject) in wires.iter_mut().zip(["boss", "ann"]) {
        let challenge: pb::AuthChallenge = wire.next(Kind::AuthChallenge).await.expect("asked");
        assert_eq!(challenge.challenge.expect("its data").data, "PulsarAuthRefresh");
        let data = world.token(&key, json!({"sub": subject})).into();
        let response = Some(pb::AuthData { method: "token".into(), data });
        wire.write(Kind::AuthResponse, &pb::AuthResponse { response }, &[]).await;
    }
    assert!(wires[1].next_of(&[]).await.is_none(), "another principal is disconnected");
    crate::harness::eventually("it has expired", async || world.who(&short).await.is_err()).await;
    assert_eq!(wires[0].publish(&single("x")).await.1, 0);
}

#[tokio::test]
async fn a_token_that_is_wrong_in_any_way_is_refused_with_that_way() {
    let (world, key, published_secret) =
        (World::start().await, Key::new("one"), Key::secret("secret"));
    world.publish(&[&key, &published_secret]);
    let good = world.token(&key, json!({}));
    assert_eq!(world.who(&good).await, Ok("oidc:corp:ann".to_owned()));
    let unsigned = format!(
        "{}.{}.",
        BASE64_URL_SAFE_NO_PAD.encode(r#"{"alg":"none","kid":"one"}"#),
        good.split('.').nth(1).expect("claims")
    );
    for (token, why) in [
        (world.token(&key, json!({"exp": now() - 1})), "expired"),
        (world.token(&key, json!({"exp": null})), "lacks the claim exp"),
        (world.token(&key, json!({"nbf": now() + 300})), "not valid yet"),
        (world.token(&key, json!({"aud": "other"})), "audience geminga"),
        (world.token(&key, json!({"aud": null})), "lacks the claim aud"),
        (world.token(&key, json!({"iss": "https://other.invalid"})), "issuer"),
        (world.token(&key, json!({"sub": ""})), "subject"),
        (world.token(&key, json!({"filler": "x".repeat(10_000)})), "12 KiB"),
        (world.token_of_type("logout+jwt", &key, json!({})), "neither an access token"),
        (
            world.token_of_type("application/SecEvent+JWT", &key, json!({})),
            "neither an access token",
        ),
        (world.token(&key, json!({"typ": "Refresh"})), "neither an access token"),
        (world.token(&key, json!({"events": {"logout": {}}})), "neither an access token"),
        (world.token(&key, json!({"cnf": {"jkt": "abc"}})), "bound to a key"),
        (world.token(&Key::new("one"), json!({})), "signature"),
        (world.token(&Key::secret("one"), json!({})), "ES256 signature"),
        (world.token(&published_secret, json!({})), "no key"),
        (unsigned, "signed JWT"),
        (good[..good.len() / 2].to_owned(), "signed JWT"),
    ] {
        let (reason, message) = world.who(&token).await.expect_err(why);
        assert!(
            reason == Reason::Unauthenticated && message.contains(why) && !message.contains("eyJ"),
            "{why}: {message}"
        );
    }
}

#[tokio::test]
async fn keys_rotate_without_a_restart_and_the_last_ones_hold_while_the_issuer_fails() {
    let (world, old, new) = (World::start().await, Key::new("old"), Key::new("new"));
    let [of_old, of_new] = [&old, &new].map(|key| world.token(key, json!({})));
    world.publish(&[&old]);
    assert!(world.who(&of_old).await.is_ok());
    world.cluster.grant("oidc:corp:ann manage public").await;
    let mut producer = world.cluster.showing(&of_old).await.producer(super::TOPIC).await;
    world.publish(&[]);
    assert!(
        matches!(world.who(&of_new).await, Err((Reason::Busy, _)))
            && world.who(&of_old).await.is_ok()
    );
    world.publish(&[&new]);
    assert!(
        world.who(&of_new).await.is_ok()
            && matches!(world.who(&of_old).await, Err((Reason::Unauthenticated, _)))
    );
    assert_eq!(refused(producer.raw.reply().await), Reason::AccessEnded);
}

#[tokio::test]
async fn groups_have_grants_and_nothing_stored_locks_out_an_admin_of_the_settings() {
    let (world, key) = (World::start().await, Key::new("one"));
    world.publish(&[&key]);
    let may = async |claims| {
        world.cluster.admin_with(&world.token(&key, claims)).await.tenants().await.is_ok()
    };
    world.cluster.grant("group:corp:on%20call view /").await;
    assert!(
        may(json!({"groups": ["a", "on call"]})).await
            && !may(json!({"groups": "on%20call"})).await
    );
    let admin = world.cluster.admin().await;
    for (name, void_tokens, is_done) in [
        ("group:corp:on call", true, false),
        ("group:corp:on call", false, true),
        ("oidc:corp:boss", false, false),
        ("oidc:corp:bob", true, true),
    ] {
        let request = UpdatePrincipalRequest {
            name: name.into(),
            disabled: Some(!void_tokens),
            void_tokens,
            add_token_hashes: Vec::new(),
        };
        assert_eq!(admin.update_principal(request).await.is_ok(), is_done, "{name}");
    }
    admin.delete_principal(&super::name("oidc:corp:bob")).await.expect("done");
    for (issued, counts) in [(now() - 60, false), (now(), true)] {
        assert_eq!(
            world.who(&world.token(&key, json!({"sub": "bob", "iat": issued}))).await.is_ok(),
            counts
        );
    }
    assert!(may(json!({"sub": "boss"})).await && !may(json!({"groups": ["on call"]})).await);
}

#[tokio::test]
async fn an_address_that_is_not_verified_names_nobody_however_its_claim_is_spelt() {
    let (key, ann) = (Key::new("one"), "ann@example.com");
    for (claim, flag) in [
        ("email", "email_verified"),
        ("/email", "email_verified"),
        ("https://example.com/email", "email_verified"),
        ("phone_number", "phone_number_verified"),
    ] {
        let world = World::start_with(&format!("subject_claim={claim}")).await;
        world.publish(&[&key]);
        for (verified, counts) in
            [(json!(true), true), (json!(false), false), (json!("false"), false)]
        {
            let token =
                world.token(&key, json!({claim.trim_start_matches('/'): ann, flag: verified}));
            assert_eq!(world.who(&token).await.is_ok(), counts, "{claim}");
        }
    }
}

#[tokio::test]
async fn tokens_for_the_api_and_id_tokens_of_the_console_count_but_none_of_other_clients() {
    let (world, key) = (World::start_with("client_id=console").await, Key::new("one"));
    world.publish(&[&key]);
    for (typ, claims, counts) in [
        ("at+jwt", json!({"aud": "geminga", "azp": "shop"}), true),
        ("JWT", json!({"aud": "console"}), true),
        ("JWT", json!({"aud": "console", "azp": "console", "typ": "ID"}), true),
        ("JWT", json!({"aud": ["console", "account"], "azp": "shop"}), false),
        ("JWT", json!({"aud": "account", "azp": "console"}), false),
    ] {
        let token = world.token_of_type(typ, &key, claims.clone());
        assert_eq!(world.who(&token).await.is_ok(), counts, "{claims}");
    }
}

#[tokio::test]
async fn a_misspelt_issuer_is_refused_in_a_grant_and_in_a_lock_out() {
    let world = World::start().await;
    let admin = world.cluster.admin().await;
    let ann = UpdatePrincipalRequest { name: "oidc:crop:ann".into(), ..Default::default() };
    for refused in [
        admin.add_grant(&super::grant("group:crop:ops view /")).await,
        admin
            .update_principal(UpdatePrincipalRequest { disabled: Some(true), ..ann.clone() })
            .await
            .map(drop),
        admin.update_principal(UpdatePrincipalRequest { void_tokens: true, ..ann }).await.map(drop),
    ] {
        let message = refused.expect_err("refused").to_string();
        assert!(message.contains("the issuer crop, but auth.issuers has corp"), "{message}");
    }
}

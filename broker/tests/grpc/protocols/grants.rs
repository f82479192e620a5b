//! Authentication, authorization and the audit log (S1).

use std::collections::BTreeSet;

use geminga_proto::access::{Principal, TokenHash};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::*;

pub(super) async fn missing_and_wrong_credentials_are_refused_and_counted<A: Adapter>() {
    let cluster = one_broker::<A>(|_| {}).await;
    let attempt =
        async |token| connect_and_publish::<A>(cluster.broker(), token, FIRST).await.err();
    let counted = || {
        ["auth_failed_proofs_total", r#"refused_total{reason="UNAUTHENTICATED"}"#]
            .map(|name| metric(&cluster, name))
    };
    assert_eq!(attempt(Some("gmt_wrong")).await, Some(Refused::Unauthenticated));
    assert_eq!(counted(), [1, 1]);
    // A protocol with a log-in may have no answer for a client that skips it.
    let missing = attempt(None).await;
    assert!(matches!(missing, Some(Refused::Unauthenticated | Refused::Closed)), "{missing:?}");
    assert_eq!(counted(), [2, 2]);
    assert_eq!(admin::<A>(cluster.broker()).await.publish(FIRST, "first").await, Ok(0));
}

pub(super) async fn each_action_needs_its_grant<A: Adapter>() {
    let cluster = one_broker::<A>(|_| {}).await;
    admin::<A>(cluster.broker()).await.publish(FIRST, "x").await.expect("stored");
    for (user, grant, allowed) in [
        ("stranger", "manage public/elsewhere", &[][..]),
        ("viewer", "view public", &[]),
        ("producer", "publish public/default/t", &["publish"]),
        ("consumer", "consume public/default/t", &["read"]),
        ("manager", "manage public/default", &["create", "publish", "read"]),
    ] {
        let token = cluster.user(user, &[grant]).await;
        for action in ["create", "publish", "read"] {
            let denials =
                || metric(&cluster, &format!(r#"auth_refusals_total{{principal="user:{user}""#));
            let (before, mut client) = (denials(), connected::<A>(cluster.broker(), &token).await);
            let refused = match action {
                "create" => client.create_topic("public/default/new").await.err(),
                "publish" => client.publish(FIRST, "x").await.err(),
                _ => client.read(FIRST, 0).await.err(),
            };
            let expected =
                if allowed.contains(&action) { (None, 0) } else { (Some(Refused::Denied), 1) };
            assert_eq!((refused, denials() - before), expected, "{user} tries to {action}");
        }
    }
    assert_eq!(metric(&cluster, "publish_messages_total"), 3, "denied messages are not stored");
}

pub(super) async fn a_revoked_grant_or_token_ends_access_on_an_open_connection<A: Adapter>() {
    let cluster = one_broker::<A>(|_| {}).await;
    let mut bystander = admin::<A>(cluster.broker()).await;
    for (revoked, expected) in [("grant", Refused::Denied), ("token", Refused::Unauthenticated)] {
        let token = cluster.user(revoked, &["manage public"]).await;
        let mut client = connected::<A>(cluster.broker(), &token).await;
        client.publish(FIRST, "x").await.expect("stored");
        client.read(FIRST, 0).await.expect("read");
        bystander.publish(FIRST, "x").await.expect("stored");
        if revoked == "grant" {
            cluster.revoke("user:grant manage public").await;
        } else {
            let (user, hash) =
                (Principal::parse("user:token").expect("a name"), TokenHash::of(&token));
            assert!(cluster.admin().await.revoke_token(&user, &hash).await.expect("revoked"));
        }
        let publish = until("access ends", async || client.publish(FIRST, "x").await.err()).await;
        for refused in [publish, client.read(FIRST, 0).await.expect_err("access has ended")] {
            let is_final =
                matches!(refused, Refused::Denied | Refused::Unauthenticated | Refused::Closed);
            assert!(is_final, "{revoked}: {refused:?}");
        }
        let again = connect_and_publish::<A>(cluster.broker(), Some(&token), FIRST).await;
        assert_eq!(again.err(), Some(expected));
        bystander.publish(FIRST, "x").await.expect("other connections go on");
    }
}

pub(super) async fn changes_and_denials_are_audited<A: Adapter>() {
    let log = NamedTempFile::new().expect("a file");
    let cluster = one_broker::<A>(|config| config.auth.audit_file = Some(log.path().into())).await;
    for (user, grant, kind, verdict) in [
        ("viewer", "view public", "permission", "refused"),
        ("manager", "manage public", "change", "done"),
    ] {
        let mut client =
            connected::<A>(cluster.broker(), &cluster.user(user, &[grant]).await).await;
        assert_eq!(client.create_topic("public/default/new").await.is_ok(), verdict == "done");
        // A queue is a subscription and its topic, and the grant for the subscription is checked first.
        let (action, resource) = match verdict {
            "refused" if A::ROUTES_TO_QUEUES => ("subscribe", "public/default/new:amqp"),
            "refused" if A::CREATES_BY_PUBLISHING => ("publish", "public/default/new"),
            _ => ("create", "public/default/new"),
        };
        let line = json!({
            "audit": kind, "verdict": verdict, "principal": format!("user:{user}"),
            "address": "127.0.0.1", "action": action, "resource": resource,
        });
        audited(&log, line).await;
    }
    let wrong = connect_and_publish::<A>(cluster.broker(), Some("gmt_wrong"), FIRST).await;
    assert!(wrong.is_err());
    audited(&log, json!({"audit": "proof", "verdict": "refused", "address": "127.0.0.1"})).await;
}

pub(super) async fn logins_and_reads_are_audited_only_on_request_and_without_repeats<A: Adapter>() {
    for is_asked in [false, true] {
        let log = NamedTempFile::new().expect("a file");
        let cluster = one_broker::<A>(|config| {
            (config.auth.audit_file, config.auth.audit_access) =
                (Some(log.path().into()), is_asked);
        })
        .await;
        admin::<A>(cluster.broker()).await.publish(FIRST, "x").await.expect("stored");
        let token = cluster.user("reader", &["consume public/default/t"]).await;
        for _ in 0..2 {
            connected::<A>(cluster.broker(), &token).await.read(FIRST, 0).await.expect("read");
        }
        // Lines are written in order.
        assert!(
            connect_and_publish::<A>(cluster.broker(), Some("gmt_wrong"), FIRST).await.is_err()
        );
        audited(&log, json!({"audit": "proof"})).await;
        let text = std::fs::read_to_string(log.path()).expect("readable");
        let lines: Vec<Value> = text
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
            .filter(|line| line["principal"] == "user:reader" && line["verdict"] == "allowed")
            .collect();
        if !is_asked {
            assert!(lines.is_empty(), "{text}");
            continue;
        }
        let (logins, reads): (Vec<&Value>, Vec<&Value>) =
            lines.iter().partition(|line| line["audit"] == "login");
        assert!(logins.len() == 1 && logins[0]["address"] == "127.0.0.1", "{text}");
        // Some adapters make a subscription for each read.
        let resources: BTreeSet<&str> =
            reads.iter().filter_map(|line| line["resource"].as_str()).collect();
        assert!(!reads.is_empty() && resources.len() == reads.len(), "{text}");
        assert!(resources.iter().all(|name| name.starts_with(FIRST.topic)), "{text}");
        assert!(reads.iter().all(|line| line["action"] == "consume"), "{text}");
    }
}

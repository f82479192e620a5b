//! TLS, tokens and grants, from the command line.

use std::{cell::RefCell, fs};

use crate::harness::{Standalone, geminga, http_get, text};

#[test]
fn users_get_in_by_token_and_certificate_and_no_secret_is_in_any_log_error_or_setting() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let said = RefCell::new(String::new());
    let run = |line: &str, code: i32| {
        let output = geminga()
            .current_dir(&directory)
            .env("XDG_CONFIG_HOME", directory.path())
            .args(line.split(' '))
            .output()
            .unwrap();
        let all = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {all}");
        if line.starts_with("token create") {
            said.borrow_mut().push_str(&text(&output.stderr));
            return text(&output.stdout);
        }
        said.borrow_mut().push_str(&all);
        all
    };
    for line in [
        "tls issue tls --host mq.example --host 192.0.2.1 --cluster prod",
        "tls issue tls --client app",
        "tls issue foreign --client app",
        "tls issue company --host public.example",
    ] {
        run(line, 0);
    }
    let renewed = run("tls issue tls -o json", 0);
    for kept in ["mq.example", "192.0.2.1", "prod/broker", "prod/bookie"] {
        assert_eq!(renewed.matches(kept).count(), 1, "{renewed}");
    }
    let [cert, key, ca, audit] =
        ["tls/broker.crt", "tls/broker.key", "tls/ca.crt", "audit"].map(path);
    let [public_cert, public_key] = ["company/broker.crt", "company/broker.key"].map(path);
    let variables = [
        ("GEMINGA_TLS_PUBLIC_CERT_FILE", public_cert.as_str()),
        ("GEMINGA_TLS_PUBLIC_KEY_FILE", &public_key),
        ("GEMINGA_AUTH_MODE", "on"),
        ("GEMINGA_LOG", "trace,h2=debug"),
        ("GEMINGA_AUDIT_FILE", &audit),
        ("GEMINGA_TLS_CERT_FILE", &cert),
        ("GEMINGA_TLS_KEY_FILE", &key),
        ("GEMINGA_TLS_CLIENT_CA_FILE", &ca),
    ];
    let server =
        Standalone::try_start_at(path("data").as_ref(), 1, "127.0.0.1:0", &variables).unwrap();
    let https = server.server.replace("http:", "https:");
    run(&format!("context set here {https} --ca-file tls/ca.crt --token-file data/admin-token"), 0);
    let token = run("token create user:ann", 0);
    fs::write(path("ann"), &token).unwrap();
    for (who, shown) in [
        ("user:ann", "--token-file ann"),
        ("cert:app", "--cert-file tls/client-app.crt --key-file tls/client-app.key"),
    ] {
        assert!(
            run(&format!("topic ls {shown}"), 4)
                .contains(&format!("geminga grant add {who} view 'public/default'"))
        );
        assert!(run(&format!("auth can {who} list public"), 4).starts_with("no: "));
        run(&format!("grant add {who} view public"), 0);
        assert!(
            run(&format!("auth can i list public {shown}"), 0).starts_with("yes: by the grant")
        );
        run(&format!("topic ls {shown}"), 0);
    }
    assert!(
        run(&format!("topic ls --server {https} --ca-file tls/ca.crt"), 4)
            .contains("neither a token"),
        "a context's token stays with it"
    );
    assert!(
        run(&format!("topic ls --server {} --token-file ann", server.server), 4)
            .contains("TLS only")
    );
    run("topic ls --server-name public.example --ca-file company/ca.crt", 0);
    run("topic ls --server-name mq.example", 0);
    for line in ["topic ls".to_owned(), format!("topic ls --server {https}")] {
        let error = run(&format!("{line} --ca-file foreign/ca.crt"), 4);
        assert!(error.contains("not trusted") && error.contains("with --ca-file FILE"), "{error}");
    }
    assert!(
        run("topic ls --cert-file foreign/client-app.crt --key-file foreign/client-app.key", 4)
            .contains("certificate")
    );
    assert!(
        server.metrics().contains("TLS only")
            && http_get(&server.health, "/readyz").contains("ready")
    );
    run(&format!("token revoke user:ann {}", token.trim()), 2);
    run(&format!("token revoke {}", token.trim()), 2);
    run(&format!("topic ls --token-file {}", token.trim()), 4);
    run("topic ls --token-file tls/broker.key", 4);
    let measured =
        run(&format!("bench produce --count 10 -o json --metrics https://{}", server.health), 0);
    assert!(!measured.contains("no metrics"), "{measured}");
    for line in [
        "topic create t",
        "grant add cert:brief consume public",
        "tls issue tls --client brief --valid 2s",
    ] {
        run(line, 0);
    }
    assert!(
        run("consume t -s s --from earliest --cert-file tls/client-brief.crt --key-file tls/client-brief.key", 4)
            .contains("Expired")
    );
    run("grant add user:ann admin public", 0);
    run("token create user:public/shop --token-file ann", 0);
    assert!(run("token ls --tenant public --token-file ann", 0).contains("user:public/shop"));
    run("principal disable user:public/shop --token-file ann", 0);
    run("principal disable user:tpyo", 3);
    run("principal disable user:ann", 0);
    assert!(run("auth whoami --token-file ann", 4).contains("disabled"));
    for line in [
        "token ls",
        "auth whoami",
        "context ls",
        "cluster status",
        "config show --auth-admin-token-file data/admin-token --tls-cert-file tls/broker.crt --tls-key-file tls/broker.key",
    ] {
        run(&format!("{line} -o json"), 0);
    }
    let read = |name| text(&fs::read(path(name)).unwrap());
    let all = [
        said.take(),
        server.log(),
        read("audit"),
        read("data/metadata/metadata.redb"),
        read("geminga/contexts.yaml"),
    ]
    .concat();
    assert!(all.contains("AddGrantRequest") && all.contains("DEBUG"));
    for canary in [
        &token[4..40],
        &read("data/admin-token")[4..40],
        read("tls/broker.key").lines().nth(2).unwrap(),
    ] {
        assert!(!all.contains(canary), "{:?}", all.lines().find(|line| line.contains(canary)));
    }
}

#[test]
fn metrics_need_a_grant_and_have_no_secret() {
    let directory = tempfile::tempdir().unwrap();
    let server = Standalone::try_start_at(
        directory.path(),
        1,
        "127.0.0.1:0",
        &[("GEMINGA_AUTH_MODE", "on")],
    )
    .unwrap();
    let token = directory.path().join("admin-token").display().to_string();
    for scope in ["public", "/"] {
        let refusal = server.metrics();
        assert!(refusal.contains("UNAUTHENTICATED") && !refusal.contains("# TYPE"), "{refusal}");
        server.ok(&["grant", "add", "anonymous", "view", scope, "--token-file", &token]);
    }
    let metrics = server.metrics();
    let is_refusal = |line: &str| {
        line.starts_with("geminga_broker_auth_refusals_total") && !line.ends_with(" 0")
    };
    assert!(metrics.lines().any(is_refusal) && !metrics.contains("gmt_"));
}

#[test]
fn settings_that_would_lock_everybody_out_or_leave_tls_off_are_refused() {
    for (flags, why) in [
        ("--auth=on", "lock everybody out"),
        ("--tls-internal=require", "tls.cert_file"),
        ("--tls-key-file=x", "tls.cert_file"),
        ("--auth-issuers=name=a url=http://a.invalid", "https://"),
        ("--tls-public-cert-file=x", "tls.public_key_file"),
        ("--auth-admins=user:acme/boss", "only within that tenant"),
        ("--auth-issuers=name=a url=https://a.invalid scopes=x", "needs client_id"),
        (
            "--auth-issuers=name=a url=https://a.invalid client_id=c login_params=state=1",
            "sets state",
        ),
        ("--shares-weights=a=0", "1 to 16"),
    ] {
        let output = geminga().args(["config", "show", "broker", flags]).output().unwrap();
        assert!(
            output.status.code() == Some(2) && text(&output.stderr).contains(why),
            "{flags}: {output:?}"
        );
    }
}

#[test]
fn a_user_gets_its_secrets_from_files_and_no_answer_repeats_them() {
    let directory = tempfile::tempdir().unwrap();
    let server =
        Standalone::try_start_at(&directory.path().join("data"), 1, "127.0.0.1:0", &[]).unwrap();
    let file = directory.path().join("secret").display().to_string();
    let user = |args: &[&str]| {
        let answer = server.ok(&[&["user"], args, &["-o", "json"]].concat());
        assert!(!answer.contains("sesame"), "{answer}");
        serde_json::from_str::<serde_json::Value>(&answer).unwrap()
    };
    fs::write(&file, "sesame").unwrap();
    let first = user(&["set", "ann", "--password-file", &file, "--secret-key-file", &file]);
    fs::write(&file, "\u{feff}sesame\r\n").unwrap();
    assert_eq!(user(&["set", "user:ann", "--password-file", &file]), first);
    fs::write(&file, "sesame 2").unwrap();
    assert_eq!(user(&["set", "ann", "--password-file", &file, "--keep-old"])["passwords"], 2);
    let last = user(&["revoke", "ann", first["credentials"][0]["id"].as_str().unwrap()]);
    assert_eq!([&last["passwords"], &last["secret_keys"]], [1, 1]);
    assert_eq!(user(&["describe", "ann"]), last);
    let named = user(&["set", "ann", "--login-name", "ann@example.com"]);
    assert_eq!(user(&["set", "ann@example.com", "--password-file", &file]), named);
    assert_eq!(user(&["describe", "ann@example.com"]), named);
}

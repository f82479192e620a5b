use base64::{Engine, prelude::BASE64_STANDARD};
use geminga_proto::{
    access::Principal,
    admin::v1::{CredentialKind as Kind, NewCredential, SetUserRequest},
    storage::v1::{
        PrincipalValue,
        principal_value::{Salt, Token},
    },
};
use prost::Message;

use crate::{credentials::*, encryption::EncryptionKeys, sasl::scram::ScramHash};

fn ann() -> Principal {
    Principal::parse("user:ann").unwrap()
}

/// One key for each letter.
fn ring(letters: &str) -> EncryptionKeys {
    let lines: Vec<_> = letters.chars().map(|letter| letter.to_string().repeat(32)).collect();
    EncryptionKeys::parse(&lines.join("\r\n")).unwrap_or_default()
}

fn apply(
    user: &PrincipalValue,
    request: &SetUserRequest,
    keys: &str,
) -> Result<PrincipalValue, String> {
    let (salt, mut user) = (Salt { salt: "salt".into(), iterations: 2 }, user.clone());
    let change =
        CredentialChange { name: &ann(), request, salt, encryption: &ring(keys), now_ms: 5 };
    change.apply(&mut user).map(|()| user).map_err(|refusal| refusal.message)
}

fn set(
    user: &PrincipalValue,
    new: NewCredential,
    keep_others: bool,
) -> Result<PrincipalValue, String> {
    apply(user, &SetUserRequest { credentials: vec![new], keep_others, ..Default::default() }, "a")
}

fn with(new: NewCredential) -> PrincipalValue {
    set(&PrincipalValue::default(), new, false).unwrap()
}

fn password(text: &str) -> NewCredential {
    NewCredential::new(Kind::Password, text)
}

fn presalted(kind: Kind, salted: &[u8], iterations: u32) -> NewCredential {
    NewCredential {
        salt: "theirs".into(),
        iterations,
        ..NewCredential::new(kind, &BASE64_STANDARD.encode(salted))
    }
}

/// Whether it passes PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512.
fn passes(user: &PrincipalValue, password: &str) -> [bool; 3] {
    let [short, long] = ScramHash::ALL.map(|hash| {
        let keys = hash.keys(password.as_bytes(), &scram_salt(&ann(), &user.scram_salts, hash));
        scram_keys(user, hash).iter().any(|(_, stored)| **stored == keys[..])
    });
    [user.credentials.iter().any(|stored| has_password(stored, password.as_bytes())), short, long]
}

#[test]
fn both_passwords_of_a_rotation_pass_every_mechanism_and_a_repeat_changes_nothing() {
    let both = set(&with(password("old")), password("new"), true).unwrap();
    assert_eq!([passes(&both, "old"), passes(&both, "new")], [[true; 3]; 2]);
    assert_eq!(set(&both, password("old"), true).unwrap(), both);
    let after = set(&both, password("new"), false).unwrap();
    assert_eq!(after.credentials[..], both.credentials[1..]);
    assert_eq!(passes(&after, "old"), [false; 3]);
}

#[test]
fn a_token_keeps_passing_scram_when_its_user_gets_a_password() {
    let token = Token { scram_keys: token_keys(&ann(), &[], "gmt_a"), ..Token::default() };
    let user = PrincipalValue { tokens: vec![token], ..PrincipalValue::default() };
    let user = set(&user, password("word"), false).unwrap();
    assert_eq!([passes(&user, "gmt_a"), passes(&user, "word")], [[false, true, true], [true; 3]]);
}

#[test]
fn a_hash_of_rabbitmq_is_not_stored_and_gains_scram_when_its_password_is_set() {
    for (algorithm, hash) in [
        ("sha256", "c2FsdAvbifPipkI+CqaEDR+B5BAKYx72bsoq4NA/uaTOOyX1"),
        (
            "sha512",
            "c2FsdOYOkmtLIQXKQ7qzgHIXmdtTsaqLjHHlXphRYqn3Sww/gRM8T5pEzCy2lOwec2l217KqXiOsXpwzXNG5NZ1CoGM=",
        ),
        ("md5", "c2FsdMvjz4VRaRdn0F+E8dxWGiQ="),
    ] {
        let new = NewCredential::rabbitmq(algorithm, hash).unwrap();
        let (user, bytes) = (with(new.clone()), BASE64_STANDARD.decode(hash).unwrap());
        assert_eq!(
            [passes(&user, "word"), passes(&user, "other")],
            [[true, false, false], [false; 3]]
        );
        assert!(scram_keys(&user, ScramHash::Sha256).is_empty());
        assert!(!user.encode_to_vec().windows(8).any(|part| *part == bytes[4..12]));
        assert_eq!(set(&user, new, false).unwrap(), user);
        let after = set(&user, password("word"), false).unwrap();
        assert_eq!(
            (passes(&after, "word"), &after.credentials[0].id),
            ([true; 3], &user.credentials[0].id)
        );
    }
}

#[test]
fn a_password_from_kafka_replaces_all_but_that_of_the_other_mechanism_and_keeps_its_id() {
    let one =
        set(&with(password("old")), presalted(Kind::ScramSha256, &[1; 32], 4_096), false).unwrap();
    let two = set(&one, presalted(Kind::ScramSha512, &[1; 64], 8_192), false).unwrap();
    let again = set(&two, presalted(Kind::ScramSha256, &[2; 32], 4_096), false).unwrap();
    assert_eq!(passes(&again, "old"), [false; 3]);
    assert_eq!((again.credentials.len(), describe(&ann(), &again)), (2, describe(&ann(), &two)));
    assert_ne!(again, two);
}

#[test]
fn a_salted_password_of_another_length_is_stored_and_matches_no_password() {
    let (mut right, iterations) = (vec![0; 32], std::num::NonZeroU32::new(4_096).unwrap());
    let algorithm = aws_lc_rs::pbkdf2::PBKDF2_HMAC_SHA256;
    aws_lc_rs::pbkdf2::derive(algorithm, iterations, b"theirs", b"secret", &mut right);
    // HMAC takes a key and the same key with a zero after it for one.
    let padded = [&right[..], &[0]].concat();
    for (salted, matches) in [(&right[..], true), (&right[..18], false), (&padded[..], false)] {
        let user = with(presalted(Kind::ScramSha256, salted, 4_096));
        assert_eq!(passes(&user, "secret"), [matches, matches, false]);
        assert_eq!(describe(&ann(), &user)[0].scram_sha_256_iterations, 4_096);
    }
}

#[test]
fn a_secret_key_is_encrypted_for_its_user_and_moves_to_the_first_key() {
    let new = NewCredential::new(Kind::SecretKey, "readable");
    let user = set(&with(password("word")), new.clone(), false).unwrap();
    assert!(!user.encode_to_vec().windows(8).any(|part| part == b"readable"));
    assert_eq!(set(&user, new.clone(), false).unwrap(), user);
    assert_eq!(passes(&user, "readable"), [false; 3]);
    let moved = apply(&user, &SetUserRequest::default(), "ba").unwrap();
    let read = |keys, name| {
        ring(keys).decrypt(&Principal::parse(name).unwrap(), &moved.credentials[1].encrypted)
    };
    assert_eq!(
        [read("b", "user:ann"), read("a", "user:ann"), read("b", "user:bob")],
        [Some(b"readable".to_vec()), None, None]
    );
    let request = SetUserRequest { credentials: vec![new], ..Default::default() };
    assert!(apply(&user, &request, "").unwrap_err().contains("auth.encryption_key_file"));
}

#[test]
fn unusable_void_and_too_many_credentials_are_refused() {
    let mut user = PrincipalValue { tokens_after_ms: 9, ..with(password("leaked")) };
    for number in 1..8 {
        user = set(&user, password(&number.to_string()), true).unwrap();
    }
    for (new, why) in [
        (password(""), "1 to 1,024"),
        (password(&"x".repeat(1_025)), "1 to 1,024"),
        (password("leaked"), "void"),
        (password("ninth"), "at most 8"),
        (NewCredential { kind: 99, ..password("x") }, "kind"),
        (NewCredential::new(Kind::RabbitmqMd5, "AAAA"), "20 bytes"),
        (presalted(Kind::ScramSha256, &[1; 32], u32::MAX), "iterations"),
    ] {
        assert!(set(&user, new, true).unwrap_err().contains(why), "{why}");
    }
}

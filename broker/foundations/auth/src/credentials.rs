//! A user's passwords and secret keys: how they are stored, compared and replaced. No I/O; most of it hashes slowly.
//!
//! SCRAM sends one salt before it learns which credential the client has. So all tokens and passwords of a user share a salt, and
//! that lets an old and a new password work together.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use geminga_base::errors::Refusal;
use geminga_proto::{
    access::{Principal, TokenHash, token_of},
    admin::{
        v1 as pb,
        v1::{CredentialKind as Kind, NewCredential},
    },
    storage::v1::{
        PrincipalValue,
        principal_value::{Credential, Salt, SaltedKeys},
    },
};
use geminga_runtime::secret::unguessable;
use md5::{Digest, Md5};

use crate::{
    encryption::EncryptionKeys,
    sasl::scram::{ITERATIONS_MAX, ITERATIONS_MIN, ScramHash, salt_of_name},
};

/// A wrong password is hashed once for each.
const CREDENTIALS_MAX: usize = 8;
const SECRET_BYTES_MAX: usize = 1_024;
const SALT_BYTES_MAX: usize = 256;
const RABBITMQ_SALT_BYTES: usize = 4;
/// With a credential's id it takes the place of RabbitMQ's `password_hash`, which is not stored, and means the stored passwords.
pub const STORED_PASSWORD: &str = "geminga-stored:";

/// None for the kind of a later version, which matches nothing.
fn kind(credential: &Credential) -> Option<Kind> {
    Kind::try_from(credential.kind).ok()
}

pub(super) fn is_secret_key(credential: &Credential) -> bool {
    kind(credential) == Some(Kind::SecretKey)
}

/// Whether a Kafka client has salted it.
fn is_presalted(credential: &Credential) -> bool {
    matches!(kind(credential), Some(Kind::ScramSha256 | Kind::ScramSha512))
}

fn keys(credential: &Credential, hash: ScramHash) -> Option<&SaltedKeys> {
    match hash {
        ScramHash::Sha256 => credential.sha_256.as_ref(),
        ScramHash::Sha512 => credential.sha_512.as_ref(),
    }
}

/// Keys that wrap RabbitMQ's hash are left out: with them that hash would be a password.
fn keys_for_scram(credential: &Credential, hash: ScramHash) -> Option<&SaltedKeys> {
    keys(credential, hash)
        .filter(|_| kind(credential) == Some(Kind::Password) || is_presalted(credential))
}

/// RabbitMQ's hash of a salt and a password; none for the other kinds.
fn fast_hash(kind: Kind, salted: &[u8]) -> Option<Vec<u8>> {
    match kind {
        Kind::RabbitmqSha256 => Some(ScramHash::Sha256.digest(salted)),
        Kind::RabbitmqSha512 => Some(ScramHash::Sha512.digest(salted)),
        Kind::RabbitmqMd5 => Some(Md5::digest(salted).to_vec()),
        _ => None,
    }
}

pub(super) fn has_password(credential: &Credential, password: &[u8]) -> bool {
    let verified = || {
        let fast =
            fast_hash(kind(credential)?, &[&credential.rabbitmq_salt[..], password].concat());
        let (hash, stored) =
            ScramHash::ALL.into_iter().find_map(|hash| Some((hash, keys(credential, hash)?)))?;
        let derived = hash.keys(fast.as_deref().unwrap_or(password), stored.salt.as_ref()?);
        verify_slices_are_equal(&derived, &stored.keys).ok()
    };
    verified().is_some()
}

/// The salt that SCRAM challenges a user with.
pub(super) fn scram_salt(name: &Principal, salts: &[Salt], hash: ScramHash) -> Salt {
    let by_name = || salt_of_name(name.as_str().trim_start_matches("user:"));
    salts.get(hash as usize).cloned().unwrap_or_else(by_name)
}

/// The keys that let a user log in with SCRAM, using this token as the password.
pub fn token_keys(name: &Principal, salts: &[Salt], token: &str) -> Bytes {
    ScramHash::ALL
        .map(|hash| hash.keys(token.as_bytes(), &scram_salt(name, salts, hash)))
        .concat()
        .into()
}

/// The SCRAM keys of each password and token, with its id.
pub(super) fn scram_keys(user: &PrincipalValue, hash: ScramHash) -> Vec<(&str, &[u8])> {
    let passwords = user.credentials.iter().filter_map(|credential| {
        Some((credential.id.as_str(), &keys_for_scram(credential, hash)?.keys[..]))
    });
    let tokens = user.tokens.iter().filter_map(|token| {
        let (short, long) = token.scram_keys.split_at_checked(2 * ScramHash::Sha256.bytes())?;
        Some((token.hash.as_str(), if hash == ScramHash::Sha256 { short } else { long }))
    });
    passwords.chain(tokens).collect()
}

pub fn describe(name: &Principal, user: &PrincipalValue) -> Vec<pb::Credential> {
    let one = |credential: &Credential| {
        let [scram_sha_256_iterations, scram_sha_512_iterations] = ScramHash::ALL.map(|hash| {
            let salt = keys_for_scram(credential, hash).and_then(|keys| keys.salt.as_ref());
            let offered = salt.filter(|salt| **salt == scram_salt(name, &user.scram_salts, hash));
            offered.map_or(0, |salt| salt.iterations)
        });
        pb::Credential {
            id: credential.id.clone(),
            kind: credential.kind,
            created_at_ms: credential.created_at_ms,
            scram_sha_256_iterations,
            scram_sha_512_iterations,
        }
    };
    user.credentials.iter().map(one).collect()
}

/// A change of one user's credentials.
pub struct CredentialChange<'a> {
    pub name: &'a Principal,
    pub request: &'a pb::SetUserRequest,
    /// The salt for this user, unless its other credentials need theirs.
    pub salt: Salt,
    pub encryption: &'a EncryptionKeys,
    pub now_ms: u64,
}

impl CredentialChange<'_> {
    /// # Errors
    /// INVALID_REQUEST, after which `user` must be dropped.
    pub fn apply(&self, user: &mut PrincipalValue) -> Result<(), Refusal> {
        let request = self.request;
        check_count(request.credentials.len())?;
        user.credentials.retain(|old| !request.remove_credentials.contains(&old.id));
        for old in &mut user.credentials {
            if let Some(encrypted) = self.encryption.reencrypt(self.name, &old.encrypted) {
                old.encrypted = encrypted;
            }
        }
        self.choose_salts(user);
        let (mut given, before) = (Vec::new(), user.credentials.clone());
        for new in &request.credentials {
            if !is_stored_password(new, &before)? {
                given.push(self.add(user, new)?);
            }
        }
        let replaces = |new: &Credential, old: &Credential| {
            is_secret_key(new) == is_secret_key(old) && !(is_presalted(new) && is_presalted(old))
        };
        user.credentials.retain(|old| {
            request.keep_others
                || given.contains(old)
                || !given.iter().any(|new| replaces(new, old))
        });
        if request.keep_connections {
            hand_over_connections(&before, &mut user.credentials);
        }
        check_count(user.credentials.len())
    }

    fn choose_salts(&self, user: &mut PrincipalValue) {
        let given = |kind: Kind| self.request.credentials.iter().rfind(|new| new.kind() == kind);
        let is_needed = user.tokens.iter().any(|token| !token.scram_keys.is_empty())
            || (self.request.keep_others
                && ScramHash::ALL.iter().any(|hash| !scram_keys(user, *hash).is_empty()));
        if given(Kind::Password).is_some() && !is_needed {
            user.scram_salts = vec![self.salt.clone(); ScramHash::ALL.len()];
        }
        for (hash, kind) in
            [(ScramHash::Sha256, Kind::ScramSha256), (ScramHash::Sha512, Kind::ScramSha512)]
        {
            if let Some(new) = given(kind) {
                let mut salts =
                    ScramHash::ALL.map(|hash| scram_salt(self.name, &user.scram_salts, hash));
                salts[hash as usize] = Salt { salt: new.salt.clone(), iterations: new.iterations };
                user.scram_salts = salts.into();
            }
        }
    }

    /// A credential that the user already has keeps its id, and so its connections.
    fn add(&self, user: &mut PrincipalValue, new: &NewCredential) -> Result<Credential, Refusal> {
        let (mut stored, secret) = (self.derive(user, new)?, new.secret.as_bytes());
        let is_same = |old: &Credential| match new.kind() {
            Kind::Password => has_password(old, secret),
            Kind::SecretKey => (self.encryption.decrypt(self.name, &old.encrypted))
                .is_some_and(|old| verify_slices_are_equal(&old, secret).is_ok()),
            _ => {
                (old.kind, &old.sha_256, &old.sha_512)
                    == (stored.kind, &stored.sha_256, &stored.sha_512)
            }
        };
        let same = user.credentials.iter().position(is_same);
        // Kafka's clients salt anew each time, so a repeated password cannot be recognized.
        let of_kind =
            user.credentials.iter().position(|old| is_presalted(old) && old.kind == new.kind);
        let Some(place) = same.or(of_kind) else {
            user.credentials.push(stored.clone());
            return Ok(stored);
        };
        let old = &mut user.credentials[place];
        stored.id.clone_from(&old.id);
        if same.is_some() {
            if old.created_at_ms < user.tokens_after_ms {
                return Err(Refusal::request(
                    "this password or secret key was made void: choose another one",
                ));
            }
            (stored.created_at_ms, stored.encrypted) = (old.created_at_ms, old.encrypted.clone());
        }
        old.clone_from(&stored);
        Ok(stored)
    }

    fn derive(&self, user: &PrincipalValue, new: &NewCredential) -> Result<Credential, Refusal> {
        let kind = Kind::try_from(new.kind)
            .map_err(|_| Refusal::request("this server does not know the credential's kind"))?;
        let secret = new.secret.as_bytes();
        if !(1..=SECRET_BYTES_MAX).contains(&secret.len()) || secret.contains(&0) {
            return Err(Refusal::request(
                "a password, hash or secret key must have 1 to 1,024 bytes, none of them zero",
            ));
        }
        let salted = |hash: ScramHash, secret: &[u8], salt: Salt| {
            Some(SaltedKeys { keys: hash.keys(secret, &salt).into(), salt: Some(salt) })
        };
        let mut stored = Credential {
            id: TokenHash::of(&token_of(unguessable())).as_str().to_owned(),
            kind: new.kind,
            created_at_ms: self.now_ms.max(user.tokens_after_ms),
            ..Credential::default()
        };
        match kind {
            Kind::Password => {
                [stored.sha_256, stored.sha_512] = ScramHash::ALL.map(|hash| {
                    salted(hash, secret, scram_salt(self.name, &user.scram_salts, hash))
                });
            }
            Kind::SecretKey => {
                let why = "a secret key is stored encrypted: set auth.encryption_key_file on every broker";
                stored.encrypted = self
                    .encryption
                    .encrypt(self.name, secret)
                    .ok_or_else(|| Refusal::request(why))?;
            }
            Kind::ScramSha256 => stored.sha_256 = Some(presalted(ScramHash::Sha256, new)?),
            Kind::ScramSha512 => stored.sha_512 = Some(presalted(ScramHash::Sha512, new)?),
            Kind::RabbitmqSha256 | Kind::RabbitmqSha512 | Kind::RabbitmqMd5 => {
                let hash_bytes = fast_hash(kind, &[]).map_or(0, |hash| hash.len());
                let bytes = decoded(new, RABBITMQ_SALT_BYTES + hash_bytes)?;
                let (salt, fast) = bytes.split_at(RABBITMQ_SALT_BYTES);
                stored.rabbitmq_salt = Bytes::copy_from_slice(salt);
                stored.sha_256 = salted(ScramHash::Sha256, fast, self.salt.clone());
            }
        }
        Ok(stored)
    }
}

/// # Errors
/// INVALID_REQUEST if it refers to a password that the user does not have.
fn is_stored_password(new: &NewCredential, stored: &[Credential]) -> Result<bool, Refusal> {
    let is_hash =
        matches!(new.kind(), Kind::RabbitmqSha256 | Kind::RabbitmqSha512 | Kind::RabbitmqMd5);
    match new.secret.strip_prefix(STORED_PASSWORD).filter(|_| is_hash) {
        Some(id) if stored.iter().all(|old| old.id != id) => Err(Refusal::request(
            "password_hash refers to a password that this user does not have here: read the user again, or send a password",
        )),
        found => Ok(found.is_some()),
    }
}

/// Connections last as long as their credential's id, so a new password gets the id of the latest one that it replaces.
fn hand_over_connections(before: &[Credential], after: &mut [Credential]) {
    let is_password_beyond = |one: &Credential, all: &[Credential]| {
        !is_secret_key(one) && all.iter().all(|other| other.id != one.id)
    };
    let replaced = before.iter().rfind(|old| is_password_beyond(old, after));
    if let Some(old) = replaced
        && let Some(new) = after.iter_mut().find(|new| is_password_beyond(new, before))
    {
        new.id.clone_from(&old.id);
    }
}

fn check_count(count: usize) -> Result<(), Refusal> {
    if count > CREDENTIALS_MAX {
        return Err(Refusal::request(format!(
            "a user may have at most {CREDENTIALS_MAX} passwords and secret keys: remove one with geminga user revoke"
        )));
    }
    Ok(())
}

fn decoded(new: &NewCredential, length: usize) -> Result<Vec<u8>, Refusal> {
    let bytes = BASE64_STANDARD.decode(&new.secret).ok().filter(|bytes| bytes.len() == length);
    bytes.ok_or_else(|| {
        Refusal::request(format!(
            "the password's hash must be {length} bytes in base64: check its algorithm"
        ))
    })
}

fn presalted(hash: ScramHash, new: &NewCredential) -> Result<SaltedKeys, Refusal> {
    if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&new.iterations)
        || !(1..=SALT_BYTES_MAX).contains(&new.salt.len())
    {
        return Err(Refusal::request(format!(
            "SCRAM needs {ITERATIONS_MIN} to {ITERATIONS_MAX} iterations, and a salt of 1 to {SALT_BYTES_MAX} bytes"
        )));
    }
    let salt = Salt { salt: new.salt.clone(), iterations: new.iterations };
    let mut salted = BASE64_STANDARD
        .decode(&new.secret)
        .map_err(|_| Refusal::request("the salted password must be in base64"))?;
    // Kafka stores one of any length. HMAC pads its key with zeros and hashes a long one, so it is marked: no password matches it.
    if salted.len() != hash.bytes() {
        salted = hash.hmac(&salted, b"Wrong Length");
    }
    Ok(SaltedKeys { salt: Some(salt), keys: hash.keys_of_salted(&salted).into() })
}

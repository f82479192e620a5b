//! SCRAM's two rounds, and its keys. Names and passwords are taken as they are, without SASLprep, as Kafka does.

use std::{hint::black_box, ops::Range};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256, Sha512};

use super::{Refused, SaslCredentials, Step, split_user};

/// The lowest count that Kafka clients accept.
const ITERATIONS: u32 = 4_096;
const KEYS_BYTES: usize = 2 * (32 + 64);

#[derive(Clone, Copy)]
pub(super) enum Hash {
    Sha256,
    Sha512,
}

impl Hash {
    /// The byte ranges of its StoredKey and ServerKey in the stored keys.
    fn places(self) -> (Range<usize>, Range<usize>) {
        match self {
            Self::Sha256 => (0..32, 32..64),
            Self::Sha512 => (64..128, 128..KEYS_BYTES),
        }
    }

    fn digest(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(bytes).to_vec(),
            Self::Sha512 => Sha512::digest(bytes).to_vec(),
        }
    }

    fn hmac(self, key: &[u8], bytes: &[u8]) -> Vec<u8> {
        fn with<M: Mac + KeyInit>(key: &[u8], bytes: &[u8]) -> Vec<u8> {
            M::new_from_slice(key)
                .expect("HMAC takes keys of any length")
                .chain_update(bytes)
                .finalize()
                .into_bytes()
                .to_vec()
        }
        match self {
            Self::Sha256 => with::<Hmac<Sha256>>(key, bytes),
            Self::Sha512 => with::<Hmac<Sha512>>(key, bytes),
        }
    }

    fn salted(self, password: &[u8], salt: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => {
                pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password, salt, ITERATIONS).to_vec()
            }
            Self::Sha512 => {
                pbkdf2::pbkdf2_hmac_array::<Sha512, 64>(password, salt, ITERATIONS).to_vec()
            }
        }
    }
}

/// Stored keys depend on this function, so it must never change.
pub(super) fn salt(user: &str) -> Vec<u8> {
    Sha256::new().chain_update("geminga scram salt\0").chain_update(user).finalize()[..16].to_vec()
}

pub(super) fn keys(password: &str, salt: &[u8]) -> Vec<u8> {
    let of = |hash: Hash| {
        let salted = hash.salted(password.as_bytes(), salt);
        [hash.digest(&hash.hmac(&salted, b"Client Key")), hash.hmac(&salted, b"Server Key")]
            .concat()
    };
    [of(Hash::Sha256), of(Hash::Sha512)].concat()
}

/// An exchange between its rounds.
pub(super) struct Challenged {
    hash: Hash,
    user: String,
    namespace: Option<String>,
    /// The values that the final message may have in `c=`.
    bindings: [String; 2],
    client_nonce: String,
    /// The client's nonce followed by ours.
    nonce: String,
    first_bare: String,
    challenge: String,
}

impl Challenged {
    /// Reads `n,[a=AUTHZID],n=USER,r=NONCE[,EXTENSIONS]`.
    pub(super) fn new(
        hash: Hash,
        first: &str,
        server_nonce: &str,
        salt_of: fn(&str) -> Vec<u8>,
    ) -> Result<Self, Refused> {
        let mut parts = first.splitn(3, ',');
        let (Some(flag), Some(acts_as), Some(bare)) = (parts.next(), parts.next(), parts.next())
        else {
            return Err(Refused::Malformed("it has no GS2 header"));
        };
        if flag.starts_with("p=") || bare.starts_with("m=") {
            return Err(Refused::Unsupported);
        }
        if !matches!(flag, "n" | "y") {
            return Err(Refused::Malformed("it has no GS2 header"));
        }
        let mut attributes = bare.split(',');
        let whole_user = unescaped(
            value(attributes.next(), "n=").ok_or(Refused::Malformed("it names no user"))?,
        )?;
        let client_nonce = value(attributes.next(), "r=")
            .filter(|nonce| nonce.bytes().all(|byte| byte.is_ascii_graphic()));
        let client_nonce = client_nonce.ok_or(Refused::Malformed("it has no nonce"))?;
        let (user, namespace) = split_user(&whole_user);
        if !acts_as.is_empty() {
            let acts_as = unescaped(
                acts_as.strip_prefix("a=").ok_or(Refused::Malformed("it has no GS2 header"))?,
            )?;
            if !["", &whole_user, user].contains(&acts_as.as_str()) {
                return Err(Refused::ActsAsAnother);
            }
        }
        let nonce = format!("{client_nonce}{server_nonce}");
        Ok(Self {
            hash,
            user: user.to_owned(),
            namespace,
            // Some clients leave the authorization id out the second time. Here it can be nobody but the user.
            bindings: [acts_as, ""]
                .map(|acts_as| BASE64_STANDARD.encode(format!("{flag},{acts_as},"))),
            client_nonce: client_nonce.to_owned(),
            first_bare: bare.to_owned(),
            challenge: format!(
                "r={nonce},s={},i={ITERATIONS}",
                BASE64_STANDARD.encode(salt_of(user))
            ),
            nonce,
        })
    }

    pub(super) fn user(&self) -> &str {
        &self.user
    }

    pub(super) fn challenge(&self) -> Bytes {
        self.challenge.clone().into()
    }

    /// Reads `c=BINDING,r=NONCE[,EXTENSIONS],p=PROOF`, and checks the `ClientProof` against all keys.
    pub(super) fn finish(&self, last: &str, keys_of_user: &[Bytes]) -> Result<Step, Refused> {
        let (without_proof, client_proof) =
            last.rsplit_once(",p=").ok_or(Refused::Malformed("it has no p= attribute"))?;
        let mut attributes = without_proof.split(',');
        if !value(attributes.next(), "c=")
            .is_some_and(|binding| self.bindings.iter().any(|known| known == binding))
        {
            return Err(Refused::Malformed("its GS2 header has changed"));
        }
        // librdkafka before 2.6.1 puts its own nonce before the whole one once more.
        let before_nonce =
            value(attributes.next(), "r=").and_then(|nonce| nonce.strip_suffix(&self.nonce));
        if !before_nonce.is_some_and(|before| before.is_empty() || before == self.client_nonce) {
            return Err(Refused::Malformed("its nonce is not that of the challenge"));
        }
        let (stored_at, server_at) = self.hash.places();
        let client_proof = BASE64_STANDARD
            .decode(client_proof)
            .ok()
            .filter(|client_proof| client_proof.len() == stored_at.len());
        let client_proof = client_proof
            .ok_or(Refused::Malformed("its p= attribute is not a base64-encoded hash"))?;

        let signed = [&self.first_bare, &self.challenge, without_proof].join(",");
        let fits = |keys: &[u8]| {
            let stored = &keys[stored_at.clone()];
            let client_key: Vec<u8> = self
                .hash
                .hmac(stored, signed.as_bytes())
                .iter()
                .zip(&client_proof)
                .map(|(a, b)| a ^ b)
                .collect();
            are_equal(&self.hash.digest(&client_key), stored)
        };
        let usable: Vec<_> = keys_of_user.iter().filter(|keys| keys.len() == KEYS_BYTES).collect();
        if usable.is_empty() {
            // An unknown user takes as long as one with a token.
            black_box(fits(&[0; KEYS_BYTES]));
        }
        let keys = usable
            .into_iter()
            .fold(None, |found, keys| if fits(keys) { Some(keys) } else { found })
            .ok_or(Refused::Wrong)?;
        let signature = BASE64_STANDARD.encode(self.hash.hmac(&keys[server_at], signed.as_bytes()));
        Ok(Step::Done {
            sasl_credentials: SaslCredentials::Scram {
                user: self.user.clone(),
                keys: keys.clone(),
            },
            namespace: self.namespace.clone(),
            answer: format!("v={signature}").into(),
        })
    }
}

fn value<'a>(attribute: Option<&'a str>, name: &str) -> Option<&'a str> {
    attribute?.strip_prefix(name).filter(|value| !value.is_empty())
}

fn unescaped(name: &str) -> Result<String, Refused> {
    if name.contains('\0')
        || name.split('=').skip(1).any(|rest| !rest.starts_with("2C") && !rest.starts_with("3D"))
    {
        return Err(Refused::Malformed("a name is not escaped as in RFC 5802"));
    }
    Ok(name.replace("=2C", ",").replace("=3D", "="))
}

/// Compares in constant time.
fn are_equal(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |differ, (a, b)| black_box(differ | (a ^ b))) == 0
}

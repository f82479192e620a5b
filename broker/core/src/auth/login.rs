//! Checks the credentials of a client that logs in once for its connection, as SASL does.

use std::net::SocketAddr;

use bytes::Bytes;
use geminga_proto::access::{Action, Principal, Scope, TokenHash};
use geminga_runtime::tls::Peer;
use tonic::metadata::MetadataMap;

use super::{
    Gate, Pass,
    sasl::{self, Proof},
    unproven,
};
use crate::{config::Mode, errors::Refusal};

const USER: &str = "user:";

/// What lets a user log in by SCRAM with this token as the password.
pub(crate) fn scram_keys(user: &Principal, token: &str) -> Bytes {
    sasl::scram_keys(user.as_str().trim_start_matches(USER), token).into()
}

impl Gate {
    /// Of each token of the user with this name.
    pub(crate) fn scram_keys_of(&self, user: &str) -> Vec<Bytes> {
        let rights = self.rights();
        let stored = Principal::parse(&format!("{USER}{user}"))
            .ok()
            .and_then(|name| rights.principals.get(&name));
        stored
            .iter()
            .flat_map(|stored| &stored.tokens)
            .map(|token| token.scram_keys.clone())
            .collect()
    }

    /// As [`Self::identify`]; without a proof by the certificate, or as nobody.
    ///
    /// # Errors
    /// The same.
    pub(crate) async fn identify_by(
        &self,
        proof: Option<Proof>,
        peer: &Peer,
        address: SocketAddr,
    ) -> Result<Pass, Refusal> {
        let refused = |why| self.failed_proof(address, unproven(why), true);
        let mut headers = MetadataMap::new();
        match proof {
            None => {}
            Some(Proof::Token(token)) => {
                let header = format!("Bearer {token}")
                    .parse()
                    .map_err(|_| refused("a token has printable characters only"))?;
                headers.insert("authorization", header);
            }
            Some(Proof::Scram { user, keys }) => {
                let rights = self.rights();
                let stored = Principal::parse(&format!("{USER}{user}"))
                    .ok()
                    .and_then(|name| rights.principals.get(&name));
                let token = stored
                    .and_then(|stored| stored.tokens.iter().find(|token| token.scram_keys == keys));
                let caller =
                    token.and_then(|token| rights.user(TokenHash::parse(&token.hash).ok()?));
                drop(rights);
                let caller = caller.ok_or_else(|| refused("the token was revoked"))?;
                self.stands(&caller).map_err(|why| self.failed_proof(address, why, true))?;
                return Ok(Pass::new(caller, address));
            }
        }
        self.identify(&headers, peer, address).await
    }

    /// Whether the proof of a connection still counts.
    ///
    /// # Errors
    /// UNAUTHENTICATED.
    pub(crate) fn still_stands(&self, pass: &Pass) -> Result<(), Refusal> {
        if self.mode() == Mode::On { self.stands(&pass.caller) } else { Ok(()) }
    }

    /// For lists, which leave out what the caller may not see: nothing is counted or written down.
    pub(crate) fn may(&self, pass: &Pass, action: Action, scope: &Scope) -> bool {
        self.mode() != Mode::On || self.decide(&pass.caller, action, scope).is_ok()
    }
}

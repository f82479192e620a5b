//! Identifies a request's caller from its headers and its connection's certificate.

use std::{net::SocketAddr, sync::atomic::Ordering, time::Duration};

use geminga_base::{config::BrokerAuthMode, errors::Refusal};
use geminga_proto::{
    Feature,
    access::{Action, Principal, Scope, TOKEN_PREFIX, TokenHash},
    reason::Reason,
};
use geminga_runtime::{
    boxed,
    secret::Secret,
    tls::{Member, Peer},
};
use tokio::time::timeout;
use tonic::metadata::MetadataMap;

use crate::{
    AuthContext, AuthenticatedCaller, Authorizer, SecretEvidence,
    audit::Event,
    basic::{access_key, basic_credentials, signature},
    calling_broker,
    pulsar_tokens::is_jwt,
    relayed,
    sasl::split_user,
    unauthenticated,
};

pub(super) const NEWS_MAX: Duration = Duration::from_secs(1);
/// The limit on groups without a grant that are relayed and stored, in case they get one later.
const IDLE_GROUPS_MAX: usize = 32;
const UNKNOWN_TOKEN: &str = "the token is not known: it was revoked, or belongs to another cluster";
const OTHER_CLUSTER: &str = "the request has reached another cluster than the one it is meant for: check the brokers' grpc.advertise, or wait until they have restarted after a restore";
const UNAUTHENTICATED_BROKER: &str =
    "the calling broker is not authenticated: check the brokers' clocks and TLS settings";
const NO_ALT_NAME: &str = "the client certificate has no DNS name or URI as a subject alternative name, and no Kafka ACL names its subject; its common name alone is not used: issue it again with subjectAltName=DNS:NAME, or add ACLs for User:CN=NAME,...";

impl Authorizer {
    /// # Errors
    /// UNAUTHENTICATED; PERMISSION_DENIED for a broker's headers that are not from a broker of this cluster; BUSY while an issuer is
    /// unavailable.
    pub async fn identify(
        &self,
        headers: &MetadataMap,
        peer: &Peer,
        address: SocketAddr,
    ) -> Result<AuthContext, Refusal> {
        if self.relay_key.is_misdirected(headers) {
            return Err(Refusal::of_calling_broker(OTHER_CLUSTER));
        }
        let is_broker = *peer == Peer::Member(Member::Broker)
            || (!self.links.members_need_tls && self.relay_key.has_signed(headers));
        let deny = |refusal| {
            self.refuse(
                &AuthContext::anonymous(address),
                Action::Serve,
                &Scope::Cluster,
                refusal,
                true,
            )
        };
        if !is_broker && calling_broker(headers).is_some() && !self.has_unauthenticated_brokers() {
            return Err(deny(Refusal::of_calling_broker(UNAUTHENTICATED_BROKER)));
        }
        self.check_tls(peer, is_broker, address)?;
        if relayed::is_relayed(headers) {
            return match relayed::on_behalf(headers).filter(|_| is_broker) {
                Some(pass) => {
                    if let Some(hash) = &pass.caller.token {
                        self.hear_of(hash).await;
                    }
                    Ok(pass)
                }
                None if self.has_unauthenticated_brokers() => {
                    Ok(relayed::marked(AuthContext::anonymous(address), headers))
                }
                None => {
                    let why = "only brokers of the cluster may relay";
                    Err(deny(Refusal::new(Reason::PermissionDenied, why)))
                }
            };
        }
        let header = headers.get("authorization").map(|header| header.to_str().unwrap_or_default());
        // RocketMQ's Python client signs its requests even without credentials.
        let header = header.filter(|header| access_key(header) != Some(""));
        let shown = match (header, peer) {
            (Some(header), _) => match header.split_once(' ') {
                Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
                    self.bearer(token, address).await
                }
                _ => self.other_scheme(header, headers, address).await,
            },
            _ if is_broker => Ok(AuthenticatedCaller::named(Principal::broker())),
            (None, Peer::Member(_)) => Ok(AuthenticatedCaller::named(Principal::bookie())),
            (None, Peer::Client { name, subject, issued_at_ms }) => {
                Principal::vouched("cert", name)
                    .map(|name| AuthenticatedCaller {
                        issued_at_ms: *issued_at_ms,
                        groups: self.user_of_subject(subject).into_iter().collect(),
                        ..AuthenticatedCaller::named(name)
                    })
                    .map_err(|_| unauthenticated("the certificate's name is empty or too long"))
            }
            (None, Peer::Plain | Peer::Nameless) => {
                self.nobody("the client presented neither a token nor a certificate with a name")
            }
            (None, Peer::WithoutAltName { subject, issued_at_ms }) => self
                .caller_of_subject(subject, *issued_at_ms)
                .map_or_else(|| self.nobody(NO_ALT_NAME), Ok),
        };
        self.pass_for(shown, address)
    }

    pub(super) fn check_tls(
        &self,
        peer: &Peer,
        is_broker: bool,
        address: SocketAddr,
    ) -> Result<(), Refusal> {
        if *peer == Peer::Plain {
            self.metrics.plain_requests.inc();
            if self.links.clients_need_tls && !is_broker {
                let why = "this server takes TLS only: its address begins with https://";
                return Err(self.authentication_failed(address, unauthenticated(why), true));
            }
        }
        Ok(())
    }

    /// Applies the mode to the result of an authentication.
    pub(super) fn pass_for(
        &self,
        shown: Result<AuthenticatedCaller, Refusal>,
        address: SocketAddr,
    ) -> Result<AuthContext, Refusal> {
        match (shown.and_then(|caller| self.stands(&caller).map(|()| caller)), self.mode()) {
            (Ok(caller), _) => Ok(AuthContext::new(caller, address)),
            (Err(refusal), BrokerAuthMode::On) => {
                Err(self.authentication_failed(address, refusal, true))
            }
            (Err(refusal), mode) => {
                let refusal = if mode == BrokerAuthMode::Observe {
                    self.authentication_failed(address, refusal, false)
                } else {
                    refusal
                };
                Ok(AuthContext {
                    problem: Some(refusal.message),
                    ..AuthContext::anonymous(address)
                })
            }
        }
    }

    /// Whether the cluster may have brokers too old to authenticate. A broker that requires authentication accepts none of them.
    pub(super) fn has_unauthenticated_brokers(&self) -> bool {
        self.feature_level.load(Ordering::Relaxed) < Feature::BrokerSignatures.level()
            && self.mode() != BrokerAuthMode::On
            && !self.links.members_need_tls
    }

    /// If `anonymous` has no grants, no byte of an anonymous request is read (S4).
    fn nobody(&self, why: &str) -> Result<AuthenticatedCaller, Refusal> {
        let nobody = Principal::anonymous();
        if self.mode() == BrokerAuthMode::On && !self.rights().has_rights(&nobody) {
            return Err(unauthenticated(why));
        }
        Ok(AuthenticatedCaller::named(nobody))
    }

    #[boxed]
    async fn other_scheme(
        &self,
        header: &str,
        headers: &MetadataMap,
        address: SocketAddr,
    ) -> Result<AuthenticatedCaller, Refusal> {
        if let Some(key) = access_key(header) {
            let signed =
                headers.get("x-mq-date-time").map_or(&[][..], |time| time.as_encoded_bytes());
            let signature = signature(header).unwrap_or_default();
            let evidence = SecretEvidence::Signature { signed, signature: &signature };
            return self.token_or_login(key, key, evidence, address).await;
        }
        let why = "expected the header authorization: Bearer TOKEN, or Basic with a user and its password";
        let (user, password) = basic_credentials(header).ok_or_else(|| unauthenticated(why))?;
        let token = password.rsplit(':').next().unwrap_or_default();
        let (login, _namespace) = split_user(&user);
        self.token_or_login(token, login, SecretEvidence::Password(&password), address).await
    }

    /// `token` is the field in which this protocol's clients may send a token instead, under any name.
    pub(super) async fn token_or_login(
        &self,
        token: &str,
        login: &str,
        evidence: SecretEvidence<'_>,
        address: SocketAddr,
    ) -> Result<AuthenticatedCaller, Refusal> {
        let (token, hash) = (token.trim(), TokenHash::of(token.trim()));
        let is_known =
            self.is_admin_token(&hash) || self.rights().users.contains_key(hash.as_str());
        if is_known || is_jwt(token) {
            return self.bearer(token, address).await;
        }
        let by_login = async { self.holder_of(&self.verify(login, evidence, address).await?.id) };
        if !token.starts_with(TOKEN_PREFIX) {
            return by_login.await;
        }
        // A token that this broker has not heard of yet, or a password that looks like one.
        tokio::select! {
            biased;
            Ok(caller) = self.bearer(token, address) => Ok(caller),
            shown = by_login => {
                shown.map_err(|why| if why.retry_safe() { why } else { unauthenticated(UNKNOWN_TOKEN) })
            }
        }
    }

    /// The caller that has shown the token with this hash, or the credential with this id.
    pub(super) fn holder_of(&self, id: &str) -> Result<AuthenticatedCaller, Refusal> {
        let caller = TokenHash::parse(id).ok().and_then(|id| self.rights().user(id));
        caller.ok_or_else(|| unauthenticated("the credential was revoked"))
    }

    pub(super) async fn bearer(
        &self,
        token: &str,
        address: SocketAddr,
    ) -> Result<AuthenticatedCaller, Refusal> {
        let token = Secret::token(token).map_err(unauthenticated)?;
        // Only hashes are compared, so the time that this takes tells nothing of a token.
        let hash = TokenHash::of(token.reveal());
        if self.is_admin_token(&hash) {
            if !self.config.admin_token_from_afar && !address.ip().to_canonical().is_loopback() {
                return Err(unauthenticated(
                    "a broker's own admin token is valid from loopback only",
                ));
            }
            return Ok(AuthenticatedCaller {
                token: Some(hash),
                ..AuthenticatedCaller::named(Principal::local_admin())
            });
        }
        if token.reveal().starts_with(TOKEN_PREFIX) {
            self.hear_of(&hash).await;
        }
        let user = self.rights().user(hash.clone());
        match user {
            Some(user) => Ok(user),
            None if token.reveal().starts_with(TOKEN_PREFIX) => Err(unauthenticated(UNKNOWN_TOKEN)),
            None => match self.pulsar_token(token.reveal()) {
                Some(caller) => caller,
                None => self.issuers.verify(token.reveal(), hash, self.clock.now().0).await,
            },
        }
    }

    /// Waits briefly for an unknown token: another broker may just have created it, and a refusal is final.
    #[boxed]
    async fn hear_of(&self, hash: &TokenHash) {
        if self.mode() == BrokerAuthMode::On {
            let _or_unknown = timeout(
                NEWS_MAX,
                self.rights.clone().wait_for(|rights| rights.users.contains_key(hash.as_str())),
            )
            .await
            .map(drop);
        }
    }

    fn is_admin_token(&self, hash: &TokenHash) -> bool {
        self.admin_token.as_ref().is_some_and(|token| TokenHash::of(token.get().reveal()) == *hash)
    }

    /// Checks that credentials that were valid still are.
    pub(super) fn stands(&self, caller: &AuthenticatedCaller) -> Result<(), Refusal> {
        let (rights, name) = (self.rights(), &caller.principal);
        let is_known = |hash: &TokenHash| {
            rights.users.get(hash.as_str()) == Some(name) || self.is_admin_token(hash)
        };
        // Nothing in the store can lock out an admin that is named in the settings.
        let stored = rights.principals.get(name).filter(|_| !self.config.admins.contains(name));
        let why = match stored {
            _ if caller.expires_at_ms.is_some_and(|at| at <= self.clock.now().0) => "has expired",
            _ if !caller.token.as_ref().is_none_or(is_known) => "was revoked",
            _ if caller.signed_by.as_ref().is_some_and(|key| {
                !self.issuers.have(key)
                    && self.pulsar_keys.iter().all(|known| known.get().id != *key)
            }) =>
            {
                "is signed by a key that was withdrawn"
            }
            Some(stored) if stored.disabled => {
                return Err(unauthenticated(format!("{name} is disabled")));
            }
            Some(stored) if caller.issued_at_ms < stored.tokens_after_ms => {
                "was made void: use one that was issued later"
            }
            _ => return Ok(()),
        };
        Err(unauthenticated(format!("the credential of {name} {why}")))
    }

    /// Counts and audits a failed authentication.
    pub fn authentication_failed(
        &self,
        address: SocketAddr,
        refusal: Refusal,
        is_enforced: bool,
    ) -> Refusal {
        self.metrics.failed_proofs.inc();
        if let Some(audit) = &self.audit {
            let (verdict, detail) = (crate::verdict(is_enforced), refusal.message.clone());
            audit.refusal(Event {
                kind: "proof",
                verdict,
                address: Some(address.ip()),
                detail,
                ..Event::default()
            });
        }
        refusal
    }

    /// The caller's names that matter: few of its possibly hundreds of groups have grants.
    pub fn names_of(&self, caller: &AuthenticatedCaller) -> Vec<String> {
        let rights = self.rights();
        let matters = |name: &&Principal| {
            **name == caller.principal
                || self.config.admins.contains(name)
                || rights.has_rights(name)
                || rights.kafka.has_denials_of(name)
        };
        let (now, later): (Vec<_>, Vec<_>) = caller.names().partition(matters);
        now.into_iter()
            .chain(later.into_iter().take(IDLE_GROUPS_MAX))
            .map(ToString::to_string)
            .collect()
    }

    /// Adds the caller's identity to a request for another broker.
    pub fn relay(&self, pass: &AuthContext, headers: &mut MetadataMap) {
        relayed::write(headers, &pass.on_behalf(self.names_of(&pass.caller)), pass.is_internal);
    }
}

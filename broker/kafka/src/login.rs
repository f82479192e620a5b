//! Who is at the other end of a connection: by SASL, else by its certificate, else nobody.

use std::{io, sync::Arc};

use bytes::Bytes;
use geminga_kafka_protocol::{
    Code,
    messages::{
        SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
        SaslHandshakeResponse,
    },
    sasl::{Exchange, MECHANISMS, Proof, Step},
};
use geminga_proto::{
    access::{Action, Scope},
    names::NamespaceName,
};
use geminga_runtime::{secret::unguessable, tls::Peer};

use super::{Kafka, client::Client};
use geminga_core::{auth::unproven, errors::Refusal, listener::Connection};

pub(super) struct Login {
    kafka: Arc<Kafka>,
    connection: Connection,
    exchange: Option<Exchange>,
    client: Option<Client>,
}

fn refused(refusal: &Refusal) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, refusal.message.clone())
}

impl Login {
    pub(super) fn new(kafka: Arc<Kafka>, connection: Connection) -> Self {
        Self { kafka, connection, exchange: None, client: None }
    }

    /// Before anything is answered, so that no client goes on to send its token in plain text.
    pub(super) fn check_tls(&self) -> io::Result<()> {
        let shared = &self.kafka.shared;
        if shared.config.links.clients_need_tls
            && *self.connection.handshake().peer() == Peer::Plain
        {
            let why =
                unproven("this server takes TLS only: set security.protocol to SSL or SASL_SSL");
            return Err(refused(&shared.gate.failed_proof(self.connection.peer(), why, true)));
        }
        Ok(())
    }

    /// Whom the next request is from. Kafka has no answer for one without a proof: the connection ends.
    pub(super) async fn client(&mut self) -> io::Result<&Client> {
        if self.exchange.is_some() {
            return Err(refused(&unproven("a request came in the middle of SASL")));
        }
        let client = match self.client.take() {
            Some(client) => client,
            None => Box::pin(self.identify(None, None)).await.map_err(|why| refused(&why))?,
        };
        self.kafka
            .shared
            .gate
            .still_stands(client.connection.pass())
            .map_err(|why| refused(&why))?;
        Ok(self.client.insert(client))
    }

    async fn identify(
        &self,
        proof: Option<Proof>,
        namespace: Option<String>,
    ) -> Result<Client, Refusal> {
        let shared = &self.kafka.shared;
        let namespace = namespace.as_deref().map(NamespaceName::parse).transpose()?;
        let namespace = namespace.unwrap_or_else(|| self.kafka.config().namespace.clone());
        let pass = shared
            .gate
            .identify_by(proof, self.connection.handshake().peer(), self.connection.peer())
            .await?;
        // A tenant's share is for those who have a grant there.
        let granted = shared.gate.scopes(&pass.caller, Action::Lookup);
        let belongs = granted
            .iter()
            .any(|scope| scope.tenant().is_none_or(|tenant| tenant == namespace.tenant()));
        let tenant =
            shared.tenant(&pass, belongs.then(|| Scope::Namespace(namespace.clone())).as_ref());
        let connection = self.connection.with(pass, tenant.clone());
        connection.count_for(tenant)?;
        let share = self.client.as_ref().map(|before| before.share.clone()).unwrap_or_default();
        Ok(Client { kafka: Arc::clone(&self.kafka), connection, namespace, share })
    }

    /// Begins SASL, also anew on a connection whose token is about to end (KIP-368).
    pub(super) fn handshake(
        &mut self,
        request: &SaslHandshakeRequest,
        version: i16,
    ) -> SaslHandshakeResponse {
        let nonce = unguessable()[..16].iter().map(|byte| format!("{byte:02x}")).collect();
        self.exchange = Exchange::new(&request.mechanism, nonce).filter(|_| version > 0);
        let error_code = match self.exchange {
            Some(_) => Code::NONE,
            None if version == 0 => Code::UNSUPPORTED_VERSION,
            None => Code::UNSUPPORTED_SASL_MECHANISM,
        };
        SaslHandshakeResponse { error_code, mechanisms: MECHANISMS.map(str::to_owned).into() }
    }

    /// After an answer with an error the connection ends.
    pub(super) async fn authenticate(
        &mut self,
        request: &SaslAuthenticateRequest,
    ) -> SaslAuthenticateResponse {
        let error_code = if self.exchange.is_some() {
            Code::SASL_AUTHENTICATION_FAILED
        } else {
            Code::ILLEGAL_SASL_STATE
        };
        match self.step(&request.auth_bytes).await {
            Ok(auth_bytes) => {
                let left = self
                    .client
                    .as_ref()
                    .and_then(|client| self.kafka.shared.gate.time_left(client.connection.pass()));
                let session_lifetime_ms = left
                    .map_or(0, |left| i64::try_from(left.as_millis()).unwrap_or(i64::MAX).max(1));
                SaslAuthenticateResponse { auth_bytes, session_lifetime_ms, ..Default::default() }
            }
            Err(refusal) => {
                self.kafka.shared.metrics.kafka.error(error_code);
                SaslAuthenticateResponse {
                    error_code,
                    error_message: Some(refusal.message),
                    ..Default::default()
                }
            }
        }
    }

    async fn step(&mut self, bytes: &[u8]) -> Result<Bytes, Refusal> {
        let gate = &self.kafka.shared.gate;
        let mut exchange =
            self.exchange.take().ok_or_else(|| unproven("SaslHandshake comes first"))?;
        let step = exchange.step(bytes, |user| gate.scram_keys_of(user));
        match step.map_err(|why| {
            gate.failed_proof(self.connection.peer(), unproven(why.to_string()), true)
        })? {
            Step::Challenge(challenge) => {
                self.exchange = Some(exchange);
                Ok(challenge)
            }
            Step::Done { proof, namespace, answer } => {
                let client = Box::pin(self.identify(Some(proof), namespace)).await?;
                let who = |client: &Client| {
                    (client.connection.pass().caller.principal.clone(), client.namespace.clone())
                };
                if self.client.as_ref().is_some_and(|before| who(before) != who(&client)) {
                    return Err(unproven("a connection keeps its principal and its namespace"));
                }
                self.client = Some(client);
                Ok(answer)
            }
        }
    }
}

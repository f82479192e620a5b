//! The client's TLS configuration and token.

use std::{fmt, path::PathBuf, sync::Arc};

use geminga_proto::reason::Reason;
use geminga_runtime::{
    secret::Secret,
    tls::{ClientFiles, ClientTls},
};
use tonic::{Request, Status, metadata::AsciiMetadataValue, service::Interceptor};

use crate::error::Error;

/// The credentials as the application gave them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    pub(crate) token: Option<Token>,
    pub(crate) files: ClientFiles,
    pub(crate) server_name: Option<String>,
}

type Source = Arc<dyn Fn() -> String + Send + Sync>;

#[derive(Clone)]
pub(crate) enum Token {
    File(PathBuf),
    From(Source),
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

fn unusable(why: impl fmt::Display) -> Error {
    Error::refused(Reason::Unauthenticated, why.to_string())
}

/// AWS-LC seeds its generator from CPU jitter on first use in a process. That time must not count against a server's connect timeout.
fn seed_random(tls: &ClientTls) {
    let _or_the_handshake_fails = tls.config().crypto_provider().secure_random.fill(&mut [0]);
}

impl Credentials {
    /// TLS for addresses that ask for it.
    pub(crate) fn tls(&self, is_https: bool) -> Result<Option<ClientTls>, Error> {
        if !is_https && (self.files != ClientFiles::default() || self.server_name.is_some()) {
            return Err(unusable(
                "TLS is set up, but the server's address does not begin with https://",
            ));
        }
        let tls = is_https.then(|| ClientTls::new(self.files.clone()).inspect(seed_random));
        tls.transpose().map_err(unusable)
    }

    pub(crate) fn bearer(&self) -> Result<Bearer, Error> {
        Ok(Bearer(match &self.token {
            None => None,
            Some(Token::From(source)) => {
                Secret::token(&source()).map_err(unusable)?;
                Some(Arc::clone(source))
            }
            Some(Token::File(path)) => {
                let file = Secret::token_file(path).map_err(unusable)?;
                Some(Arc::new(move || file.fresh().reveal().to_owned()))
            }
        }))
    }
}

/// Adds the current token to each call and each new stream.
#[derive(Clone)]
pub(crate) struct Bearer(Option<Source>);

impl fmt::Debug for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bearer")
    }
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(source) = &self.0 {
            let token = Secret::token(&source()).map_err(Status::unavailable)?;
            let mut value: AsciiMetadataValue =
                format!("Bearer {}", token.reveal()).parse().expect("a token is ASCII");
            value.set_sensitive(true);
            request.metadata_mut().insert("authorization", value);
        }
        Ok(request)
    }
}

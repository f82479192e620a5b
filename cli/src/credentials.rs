//! Credentials for client commands. A token is never a flag's value, because the process list would show it.

use std::{io, path::PathBuf, time::Duration};

use geminga_client::{Client, ClientBuilder, Error};
use geminga_proto::access::Principal;
use geminga_runtime::{
    secret::Secret,
    tls::{ClientFiles, ClientTls, Stream, Trust},
};
use serde::{Deserialize, Serialize};
use tokio::{net::TcpStream, time::timeout};

use crate::args::bare;

const WHO_AM_I_TIMEOUT: Duration = Duration::from_secs(5);
const TOKEN_VARIABLE: &str = "GEMINGA_TOKEN";
const TOKEN_FILE_VARIABLE: &str = "GEMINGA_TOKEN_FILE";
const HEADING: &str = "Credentials, for client commands";

#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Credentials {
    /// File with the token. GEMINGA_TOKEN takes precedence over this flag's environment variable.
    #[arg(long, global = true, env = TOKEN_FILE_VARIABLE, value_name = "FILE", help_heading = HEADING)]
    token_file: Option<PathBuf>,
    /// CA certificates (PEM) that verify an https:// server. Default: the system's CAs.
    #[arg(long, global = true, env = "GEMINGA_CA_FILE", value_name = "FILE", help_heading = HEADING)]
    ca_file: Option<PathBuf>,
    /// Client certificate (PEM) for mTLS.
    #[arg(long, global = true, env = "GEMINGA_CERT_FILE", value_name = "FILE", help_heading = HEADING)]
    cert_file: Option<PathBuf>,
    /// Private key of the client certificate. Default: read from the certificate's file.
    #[arg(long, global = true, env = "GEMINGA_KEY_FILE", value_name = "FILE", help_heading = HEADING)]
    key_file: Option<PathBuf>,
    /// The name to expect in the server's certificate, if it differs from the host in its address.
    #[arg(long, global = true, env = "GEMINGA_SERVER_NAME", value_name = "NAME", help_heading = HEADING)]
    server_name: Option<String>,
}

fn token_of_environment() -> Option<String> {
    Some(bare(&std::env::var(TOKEN_VARIABLE).ok()?).to_owned()).filter(|token| !token.is_empty())
}

/// The next step for a user without credentials. The token is only named: it must not go to a server that nobody chose it for.
pub(super) fn admin_token_advice() -> String {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let directory = set("GEMINGA_DATA_DIR").unwrap_or_else(|| "geminga-data".into());
    let file =
        set("GEMINGA_AUTH_ADMIN_TOKEN_FILE").unwrap_or_else(|| directory.join("admin-token"));
    match std::path::absolute(file) {
        Ok(file) if file.exists() => {
            format!("as the admin of this machine's server, add: --token-file {}", file.display())
        }
        _ => "add --token-file FILE; a standalone has its admin's token in DATA-DIRECTORY/admin-token"
            .to_owned(),
    }
}

impl Credentials {
    /// Whether they say who calls.
    pub(super) fn identify_caller(&self) -> bool {
        self.token_file.is_some() || self.cert_file.is_some() || token_of_environment().is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// To be kept, and used from another directory.
    pub(super) fn absolute(mut self) -> io::Result<Self> {
        for path in
            [&mut self.token_file, &mut self.ca_file, &mut self.cert_file, &mut self.key_file]
                .into_iter()
                .flatten()
        {
            *path = std::path::absolute(&path)?;
        }
        Ok(self)
    }

    /// Fills in missing values from a context. If the user gives any credentials, none of the context's are sent.
    pub(super) fn or(self, kept: Self) -> Self {
        let shown = if self.identify_caller() { self.clone() } else { kept.clone() };
        Self {
            ca_file: self.ca_file.or(kept.ca_file),
            server_name: self.server_name.or(kept.server_name),
            ..shown
        }
    }

    fn token_file(&self) -> Option<&PathBuf> {
        let is_overridden = |file: &PathBuf| {
            token_of_environment().is_some()
                && std::env::var_os(TOKEN_FILE_VARIABLE).is_some_and(|named| named == *file)
        };
        self.token_file.as_ref().filter(|file| !is_overridden(file))
    }

    /// The token of this moment, for HTTP beside the SDK.
    pub fn token(&self) -> Option<Secret> {
        match self.token_file() {
            Some(file) => Some((*Secret::token_file(file).ok()?.get()).clone()),
            None => Secret::token(&token_of_environment()?).ok(),
        }
    }

    /// TLS for the same.
    pub async fn secure(&self, stream: TcpStream, host: &str) -> Option<Stream> {
        let identity = self
            .cert_file
            .clone()
            .map(|cert| (cert.clone(), self.key_file.clone().unwrap_or(cert)));
        let tls = ClientTls::new(ClientFiles {
            trust: self.ca_file.clone().map_or(Trust::System, Trust::File),
            identity,
        })
        .ok()?;
        tls.connect(stream, self.server_name.as_deref().unwrap_or(host), None).await.ok()
    }

    /// A client for streams, given a connected one and its builder. A broker's own admin token is valid only at that broker, so
    /// that broker must relay them.
    pub(super) async fn for_streams(
        &self,
        client: Client,
        builder: ClientBuilder,
    ) -> Result<Client, Error> {
        if self.token().is_none() {
            return Ok(client);
        }
        // The command's own calls report a failure.
        match timeout(WHO_AM_I_TIMEOUT, client.admin().who_am_i()).await {
            Ok(Ok(caller)) if caller.principal == Principal::local_admin().as_str() => {
                builder.always_relay().build().await
            }
            _ => Ok(client),
        }
    }

    pub(super) fn apply(self, mut builder: ClientBuilder) -> ClientBuilder {
        builder = match (self.token_file(), token_of_environment()) {
            (Some(file), _) => builder.token_file(file),
            (None, Some(token)) => builder.token(token),
            (None, None) => builder,
        };
        if let Some(file) = self.cert_file.or(self.key_file.clone()) {
            builder = builder.certificate(&file, self.key_file.as_ref().unwrap_or(&file));
        }
        builder = self.ca_file.into_iter().fold(builder, ClientBuilder::ca_file);
        self.server_name.into_iter().fold(builder, ClientBuilder::server_name)
    }
}

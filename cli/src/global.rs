//! The options that every command accepts, and the client that they describe.

use std::time::Duration;

use geminga_client::{Client, ClientBuilder, Error};

use crate::{Code, Failure, Format, context, credentials, exit::CHECK_CREDENTIALS, output};

/// The options that every command accepts.
#[derive(Clone, Debug, clap::Args)]
pub struct Global {
    /// The server for client commands; separate several brokers of a cluster with commas. Default: the current context's server,
    /// else http://127.0.0.1:8650.
    #[arg(long, global = true, env = "GEMINGA_SERVER", value_name = "URLS")]
    pub(crate) server: Option<String>,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Table)]
    pub output: Format,
    #[command(flatten)]
    pub(crate) credentials: credentials::Credentials,
}

/// The timeout for opening a producer or a consumer, and for an administrative call.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// The time to wait for a server that refuses connections and may still be starting, and the delay before the user is notified of
/// the wait.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const REPORT_AFTER: Duration = Duration::from_millis(500);

/// Stands before the context's name where an error names a server that comes from it.
const OF_CONTEXT: &str = "\n  The server is that of the context ";
/// A server's default address.
const DEFAULT_SERVER: &str = "http://127.0.0.1:8650";

impl Global {
    /// The server for client commands: the given one, else that of the current context, else the default.
    pub fn server(&self) -> Result<String, Failure> {
        match &self.server {
            Some(server) => Ok(server.clone()),
            None => {
                let current = context::current()?.map(|(_, context)| context.server);
                Ok(current.unwrap_or_else(|| DEFAULT_SERVER.to_owned()))
            }
        }
    }

    /// The server that this command names; neither the current context's nor the default.
    pub fn given_server(&self) -> Option<&str> {
        self.server.as_deref()
    }

    /// Whether a command that names no server goes to this one, here and in a new shell.
    pub fn is_default_server(&self, url: &str) -> bool {
        url == DEFAULT_SERVER && self.server().is_ok_and(|server| server == url)
    }

    /// The beginning of a client for this server. The credentials of a context go to no other server than its own.
    pub fn builder_for(&self, server: &str) -> Result<ClientBuilder, Failure> {
        Ok(self.credentials_for(server)?.apply(Client::builder().server(server)))
    }

    pub fn credentials_for(&self, server: &str) -> Result<credentials::Credentials, Failure> {
        let context = if self.server.is_none() { context::current()? } else { None };
        let kept = context
            .filter(|(_, context)| context.server == server)
            .map(|(_, context)| context.credentials);
        Ok(self.credentials.clone().or(kept.unwrap_or_default()))
    }

    /// A client for the server. A server that may still be starting is waited for; without any the error comes within seconds.
    pub async fn client(&self) -> Result<Client, Failure> {
        let server = self.server()?;
        self.connect(&server, &self.builder_for(&server)?.open_timeout(OPEN_TIMEOUT)).await
    }

    async fn connect(&self, server: &str, builder: &ClientBuilder) -> Result<Client, Failure> {
        Client::check_server(server).map_err(|error| self.failure(error))?;
        let wait = async |time| {
            builder.clone().wait_for_server(time).build().await.map_err(|error| self.failure(error))
        };
        match wait(REPORT_AFTER).await {
            Err(failure) if failure.code == Code::Unavailable => {
                output::note(&failure.message);
                output::note("  It may still be starting: waiting for it.");
                wait(START_TIMEOUT).await
            }
            done => done,
        }
    }

    /// As [`Self::client`], for a command that opens producers, consumers or readers.
    pub async fn stream_client(&self) -> Result<Client, Failure> {
        let server = self.server()?;
        let credentials = self.credentials_for(&server)?;
        let builder = Client::builder().server(server.as_str()).open_timeout(OPEN_TIMEOUT);
        let builder = credentials.clone().apply(builder);
        let client = self.connect(&server, &builder).await?;
        credentials.for_streams(client, builder).await.map_err(|error| self.failure(error))
    }

    /// Like [`Self::named`], for an error of the client.
    pub fn failure(&self, error: Error) -> Failure {
        self.named(error.into())
    }

    /// Adds the context's name if its server cannot be reached: the user never typed that address. Tells a user without
    /// credentials where the admin's token is.
    pub fn named(&self, mut failure: Failure) -> Failure {
        if failure.next == CHECK_CREDENTIALS
            && let Ok(given) = self.server().and_then(|server| self.credentials_for(&server))
            && !given.identify_caller()
        {
            failure.next = credentials::admin_token_advice();
        }
        if failure.code == Code::Unavailable
            && !failure.is_answered
            && self.server.is_none()
            && !failure.message.contains(OF_CONTEXT)
            && let Ok(Some((name, _))) = context::current()
        {
            failure.message += &format!("{OF_CONTEXT}{name}.");
            failure.next = "geminga context ls".to_owned();
        }
        failure
    }
}

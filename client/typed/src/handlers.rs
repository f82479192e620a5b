//! Turns handlers of values into the handlers that worker pools take.

use std::{fmt::Display, pin::pin, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use geminga_client::{Error, Received};
use tokio::time::{Instant, timeout};

use crate::{format::Serde, reading::DecodeError, topic::Typed};

/// The longest reason that a reject takes.
const REASON_BYTES_MAX: usize = 256;
/// The time after which a message comes again if the registry has not given its schema.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// The wait for the registry is no part of a handler's processing time, which begins again this often.
const EXTEND_EVERY: Duration = Duration::from_millis(500);
/// Each waiting message comes again every second, so a line for each would flood the log.
const WARN_EVERY: Duration = Duration::from_secs(10);

/// One call of a typed handler. It fails with the text of the handler's error.
pub type Handling = BoxFuture<'static, Result<(), String>>;

impl<S: Serde> Typed<S> {
    /// A handler for [`Consumer::run`](geminga_client::Consumer::run), which calls `handler` with the value and its message.
    ///
    /// A message whose value cannot be decoded is rejected instead. If the registry does not give its schema, it is given back, which
    /// counts as no attempt, and comes again after a second.
    pub fn handler<H, F, E>(
        &self,
        handler: H,
    ) -> impl Fn(Received) -> Handling + Send + Sync + 'static + use<S, H, F, E>
    where
        H: Fn(S::Value, Received) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        let (typed, handler) = (self.clone(), Arc::new(handler));
        move |message: Received| -> Handling {
            let (typed, handler) = (typed.clone(), Arc::clone(&handler));
            Box::pin(async move {
                let decoded = typed.decoded(vec![message]).await.pop();
                let Some((value, message)) = decoded else { return Ok(()) };
                handler(value, message).await.map_err(|error| error.to_string())
            })
        }
    }

    /// Like [`Self::handler`], for [`Consumer::run_batches`](geminga_client::Consumer::run_batches). The handler gets the rest of a
    /// batch with rejected messages, and is never called with none.
    pub fn batch_handler<H, F, E>(
        &self,
        handler: H,
    ) -> impl Fn(Vec<Received>) -> Handling + Send + Sync + 'static + use<S, H, F, E>
    where
        H: Fn(Vec<(S::Value, Received)>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        let (typed, handler) = (self.clone(), Arc::new(handler));
        move |messages: Vec<Received>| -> Handling {
            let (typed, handler) = (typed.clone(), Arc::clone(&handler));
            Box::pin(async move {
                let decoded = typed.decoded(messages).await;
                if decoded.is_empty() {
                    return Ok(());
                }
                handler(decoded).await.map_err(|error| error.to_string())
            })
        }
    }

    /// The messages with their values. It settles those that it leaves out, and their pool waits for these settles when it closes.
    async fn decoded(&self, messages: Vec<Received>) -> Vec<(S::Value, Received)> {
        let values = {
            let mut decoding = pin!(self.decode_all(&messages));
            loop {
                if let Ok(values) = timeout(EXTEND_EVERY, decoding.as_mut()).await {
                    break values;
                }
                for message in &messages {
                    drop(message.extend(Duration::ZERO));
                }
            }
        };
        let values = match values {
            Ok(values) => values,
            Err(error) => {
                self.warn_of_registry(&error);
                // All of them, so that none overtakes another.
                for message in &messages {
                    drop(message.give_back(ASK_AGAIN_AFTER));
                }
                return Vec::new();
            }
        };
        let mut decoded = Vec::with_capacity(messages.len());
        for (value, message) in values.into_iter().zip(messages) {
            match value {
                Ok(value) => decoded.push((value, message)),
                Err(mut reason) => {
                    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
                    drop(message.reject(reason));
                }
            }
        }
        decoded
    }

    fn warn_of_registry(&self, error: &Error) {
        let mut warned_at = self.0.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            *warned_at = Some(Instant::now());
            tracing::warn!(topic = %self.0.topic, %error, "the registry gives no schema; messages wait for it");
        }
    }

    /// For each message its value, or the reason to reject it. It fails with the registry's error.
    async fn decode_all(
        &self,
        messages: &[Received],
    ) -> Result<Vec<Result<S::Value, String>>, Error> {
        let mut values = Vec::with_capacity(messages.len());
        for message in messages {
            match self.decode(message.record()).await {
                Err(DecodeError::Registry(error)) => return Err(error),
                value => values.push(value.map_err(|error| error.to_string())),
            }
        }
        Ok(values)
    }
}

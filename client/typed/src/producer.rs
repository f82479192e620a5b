//! A producer that takes values.

use geminga_client::{Error, Pending, Producer, ProducerBuilder, Record, Sending, Transaction};

use crate::{format::Serde, topic::Typed};

/// Publishes values to one topic. Clones share all state.
pub struct TypedProducer<S: Serde> {
    typed: Typed<S>,
    producer: Producer,
}

impl<S: Serde> Clone for TypedProducer<S> {
    fn clone(&self) -> Self {
        Self { typed: self.typed.clone(), producer: self.producer.clone() }
    }
}

impl<S: Serde> std::fmt::Debug for TypedProducer<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("TypedProducer").field(self.producer.topic()).finish()
    }
}

/// # Errors
/// As [`ProducerBuilder::build`].
impl<S: Serde> Typed<S> {
    /// A producer with the default settings.
    pub async fn producer(&self) -> Result<TypedProducer<S>, Error> {
        self.producer_with(|builder| builder).await
    }

    /// A producer with the settings that `configure` chooses.
    pub async fn producer_with(
        &self,
        configure: impl FnOnce(ProducerBuilder) -> ProducerBuilder,
    ) -> Result<TypedProducer<S>, Error> {
        let builder = configure(self.0.client.producer(self.0.topic.to_string()));
        Ok(TypedProducer { producer: builder.build().await?, typed: self.clone() })
    }
}

/// # Errors
/// A send fails as [`Typed::encode`] does, before anything is sent, or as [`Producer::send`].
impl<S: Serde> TypedProducer<S> {
    /// Queues a value without a key, and returns a future for its receipt.
    pub async fn send(&self, value: &S::Value) -> Result<Pending, Error> {
        self.send_with(value, Record::null()).await
    }

    /// Like [`Self::send`], with the key, headers, delay and all else of `rest`, such as `Record::null().with_key("customer-7")`.
    pub async fn send_with(&self, value: &S::Value, mut rest: Record) -> Result<Pending, Error> {
        rest.value = self.typed.encode(value).await?.value;
        self.producer.send_record(without_old_schema(rest)).await
    }

    /// Like [`Self::send_with`], in a transaction. A value that cannot be encoded leaves the transaction as it was.
    pub async fn send_in(
        &self,
        transaction: &Transaction,
        value: &S::Value,
        mut rest: Record,
    ) -> Result<Sending, Error> {
        rest.value = self.typed.encode(value).await?.value;
        transaction.send_record(&self.producer, without_old_schema(rest)).await
    }

    /// As [`Producer::flush`].
    pub async fn flush(&self) -> Result<(), Error> {
        self.producer.flush().await
    }

    /// As [`Producer::close`].
    pub async fn close(&self) -> Result<(), Error> {
        self.producer.close().await
    }

    /// The producer that sends the encoded messages.
    #[must_use]
    pub fn untyped(&self) -> &Producer {
        &self.producer
    }
}

/// A header that was copied from a received message would name the old value's schema, and readers prefer it to the prefix.
fn without_old_schema(mut record: Record) -> Record {
    record.headers.retain(|(name, _)| name != "__value_schema_id");
    record
}

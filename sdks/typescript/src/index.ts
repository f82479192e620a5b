/**
 * The client of the Geminga messaging platform. Begin with `Client`.
 *
 * Errors are a `GemingaError`, with a class for each kind. A consumer's `run` and `for await` go on until its `stop`, and a reader's loop
 * until its `close`. A pulled message has no `acceptUpTo`, and its `signal` never aborts.
 *
 * Tracing needs a propagator and a context manager. In loops and batches, `context.with(message.context, ...)` continues a trace. The SDK
 * creates no spans. The stubs for `client.call` are in the modules below `geminga/v1` and `geminga/admin/v1`.
 * @module geminga
 */
export type { Admin, DeadLetterListing, GrowOptions, SplitOptions } from "./admin/admin.js";
export type { DeadLetter, DeadLetterFilter } from "./admin/letters.js";
export type {
  Policies,
  PolicyChanges,
  ScopePolicies,
  SubscriptionChanges,
  SubscriptionInfo,
  TopicInfo,
  TopicOptions,
} from "./admin/resources.js";
export { Client } from "./client.js";
export type { Compression } from "./compression.js";
export type { Consumer, ReceiveOptions, RunBatchesOptions, RunOptions } from "./consumer.js";
export type { TlsOptions } from "./credentials.js";
export {
  ClosedError,
  DamagedError,
  GemingaError,
  IndeterminateError,
  NotHeldError,
  NotSentError,
  type Reason,
  RefusedError,
  type Retry,
  UnavailableError,
  UndecodableError,
} from "./errors.js";
export type { Check, Decision, HalfMessage } from "./half/checker.js";
export type { HalfProducer, HalfProducerOptions } from "./half/producer.js";
export type { Bytes, Content, Message } from "./message.js";
export type { Receipt } from "./outbox.js";
export type { Producer, ProducerOptions } from "./producer.js";
export type { PullOptions } from "./pull.js";
export type { Peeked, PeekOptions } from "./read/peek.js";
export type { Position, SeekOptions } from "./read/position.js";
export type { Reader, ReaderOptions } from "./read/reader.js";
export type { Stored } from "./read/stored.js";
export type { Received, ReleaseOptions } from "./received.js";
export type { RequestOptions } from "./request.js";
export type { SchemaWriter } from "./schemas/framing.js";
export type { Payload, Schemas, WriterOptions } from "./schemas/registry.js";
export type { Compatibility, RegisteredSchema, Schema, SchemaReference, SchemaVersion } from "./schemas/schema.js";
export type { Transaction, TransactionOptions } from "./transaction.js";
export type { ClientOptions, Logger } from "./transport.js";
export type { Details, TypedProducer } from "./typed/producer.js";
export { type Decoder, type Definition, optional, type Serde, type Written } from "./typed/serde.js";
export type { Decoded, Typed } from "./typed/topic.js";
export type { ConsumerOptions, NewSubscription, SubscriptionSettings } from "./work/options.js";
export type { BatchWorkerOptions, Handler, Worker, WorkerOptions } from "./worker.js";

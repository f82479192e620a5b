export { Client } from "./client.js";
export type { Consumer, ReceiveOptions } from "./consumer.js";
export type { TlsOptions } from "./credentials.js";
export {
  ClosedError,
  GemingaError,
  IndeterminateError,
  NotHeldError,
  NotSentError,
  type Reason,
  RefusedError,
  type Retry,
  UnavailableError,
} from "./errors.js";
export type { Bytes, Content, Message } from "./message.js";
export type { Receipt } from "./outbox.js";
export type { Producer, ProducerOptions } from "./producer.js";
export type { Received, ReleaseOptions } from "./received.js";
export type { RequestOptions } from "./request.js";
export type { Transaction, TransactionOptions } from "./transaction.js";
export type { ClientOptions, Logger } from "./transport.js";
export type { ConsumerOptions, NewSubscription } from "./work/options.js";
export type { BatchWorkerOptions, Handler, Worker, WorkerOptions } from "./worker.js";

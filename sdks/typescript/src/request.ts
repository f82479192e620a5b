import { fullTopic, integer, known } from "./arguments.js";
import { type GemingaError, IndeterminateError, invalid, NotSentError, typed } from "./errors.js";
import { MessagesService, SendRequest, Message as WireMessage } from "./gen/geminga/v1/messages.js";
import { addHeaders, Content, type Message, removeHeader, toWire } from "./message.js";
import type { Transport } from "./transport.js";

const CORRELATION_ID = "correlation-id";
/** An optional namespace, and the name of an inbox behind any prefix. */
const INBOX = /^([^/]+\/[^/]+\/)?[^/]*(inbox~[0-9a-f]{32}~[0-9a-f]{32})$/;
/** The broker ends a request at its timeout. If it is silent for this much longer, the client does. */
const MARGIN_MS = 2000;

/** The options of a request. */
export interface RequestOptions {
  /** Also the request's time to live. At most an hour. Default: 30,000. */
  timeoutMs?: number;
  /** Fails at once if the topic has no subscription. Turn it off if a reader replies. Default: true. */
  needsSubscription?: boolean;
}

/** Repeats the request only while it was certainly not published. */
export async function sendRequest(
  transport: Transport,
  topic: string,
  message: Message,
  options: RequestOptions,
): Promise<Content> {
  const { timeoutMs = 30_000, needsSubscription = true } = known("the request's options", options, [
    "timeoutMs",
    "needsSubscription",
  ]);
  const call = { topic: fullTopic(topic), message: toWire(message), needsSubscription };
  const attempt = async (leftMs: number): Promise<Content> => {
    await transport.heldSchemas.admit(call.topic, call.message, leftMs);
    const timed = { ...call, timeoutMs: BigInt(Math.max(Math.ceil(leftMs), 1)) };
    const reply = await transport.unary(MessagesService.request, timed, leftMs + MARGIN_MS).catch((cause: GemingaError) => {
      if (cause.retry !== "same_sequence" || cause.reason === "NO_REPLY") throw cause;
      if (cause.details.not_sent) throw new NotSentError(cause.message, { cause });
      throw new IndeterminateError(`a consumer may have got the request: ${cause.message}`, { cause });
    });
    return new Content(reply.message ?? WireMessage.create());
  };
  return transport.retry(integer("timeoutMs", timeoutMs, 1, 3_600_000), attempt, (error) => error.retry === "safe");
}

/** Sends only to an inbox: otherwise a caller could use the worker's grants to publish to any topic. */
export async function sendReply(transport: Transport, topic: string, request: Content, reply: Message): Promise<boolean> {
  const [, namespace = topic.replace(/[^/]*$/, ""), inbox] = INBOX.exec(request.headers["reply-to"] ?? "") ?? [];
  if (!inbox) throw invalid("the header reply-to has no address of an inbox: publish the reply to the queue that it names");
  const [message, id] = [toWire(reply), request.rawHeaders.find(([name]) => name === CORRELATION_ID)];
  if (id) {
    removeHeader(message, CORRELATION_ID);
    addHeaders(message, [id]);
  }
  try {
    await transport.idempotent(MessagesService.send, SendRequest.create({ topic: namespace + inbox, messages: [message] }));
    return true;
  } catch (error) {
    if (typed(error).reason === "INBOX_GONE") return false;
    throw error;
  }
}

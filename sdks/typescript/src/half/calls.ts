// The calls about a topic's half messages. Any broker answers them.
import { text } from "../arguments.js";
import { type GemingaError, IndeterminateError, lacking, typed } from "../errors.js";
import { type CheckHalfRequest, type HalfMessage, HalfMessagesService } from "../gen/geminga/v1/half.js";
import type { Message } from "../gen/geminga/v1/messages.js";
import type { Receipt } from "../outbox.js";
import type { Method, Transport } from "../transport.js";

/** An attempt that gets no answer for this long is repeated, since its broker may be waiting for a frozen one. */
const ATTEMPT_MS = 10_000;

export class HalfCalls {
  constructor(
    readonly transport: Transport,
    readonly topic: string,
  ) {}

  async prepare(message: Message, checkAfterMs: bigint): Promise<string> {
    const { transport, topic } = this;
    let isInDoubt = false;
    const attempt = async (leftMs: number): Promise<string> => {
      const timeoutMs = Math.min(leftMs, ATTEMPT_MS);
      await transport.heldSchemas.admit(topic, message, timeoutMs);
      const prepared = await transport
        .unary(HalfMessagesService.prepare, { topic, message, checkAfterMs }, timeoutMs)
        .catch((error) => {
          isInDoubt ||= typed(error).retry === "same_sequence";
          throw error;
        });
      return prepared.id;
    };
    return transport.retry(transport.openTimeoutMs, attempt).catch((cause: GemingaError) => {
      if (!isInDoubt) throw explained(cause);
      throw new IndeterminateError(`a half message may be stored, which a checker then decides: ${cause.message}`, { cause });
    });
  }

  async commit(id: string): Promise<Receipt> {
    const { segment, offset, duplicate } = await this.#decide(HalfMessagesService.commit, id);
    return { segment, offset: Number(offset), duplicate };
  }

  async rollback(id: string): Promise<void> {
    await this.#decide(HalfMessagesService.rollback, id);
  }

  /** Waits once for messages that are due for a check. */
  async due(request: CheckHalfRequest, signal: AbortSignal): Promise<HalfMessage[]> {
    const call = this.transport.unary(HalfMessagesService.check, request, Number(request.waitMs) + ATTEMPT_MS, { signal });
    return (await call.catch((error) => Promise.reject(explained(typed(error))))).messages;
  }

  #decide<Reply>(method: Method<{ topic: string; id: string }, Reply>, id: string): Promise<Reply> {
    return this.transport.idempotent(method, { topic: this.topic, id: text("the id", id) }).catch((cause: GemingaError) => {
      if (cause.retry === "never") throw explained(cause);
      const step = "repeat it, or leave it to a checker";
      throw new IndeterminateError(`the decision on half message ${id} was not confirmed; ${step}: ${cause.message}`, { cause });
    });
  }
}

function explained(error: GemingaError): GemingaError {
  return lacking("half messages", 16, error);
}

// Fetches the half messages that are due, asks the application about each, and carries out its answer.
import { addAbortListener, setMaxListeners } from "node:events";
import { unexpected } from "../arguments.js";
import { ClosedError, describe, typed } from "../errors.js";
import type { CheckHalfRequest, HalfMessage as WireHalfMessage } from "../gen/geminga/v1/half.js";
import { Message as WireMessage } from "../gen/geminga/v1/messages.js";
import { Content } from "../message.js";
import { backOff } from "../time.js";
import type { HalfCalls } from "./calls.js";

const CHECKS_AT_ONCE = 16;
/** After an empty answer, which a broker that is stopping gives at once. */
const IDLE_MS = 100;

/** `commit`: the local transaction has committed. `rollback`: it has not, and never will. `unknown`: ask again later. */
export type Decision = "commit" | "rollback" | "unknown";

/** Decides an undecided message of any producer of the topic. An error is logged, and counts as `unknown`. */
export type Check = (message: HalfMessage) => Decision | Promise<Decision>;

/** An undecided message that a check is asked about. */
export class HalfMessage extends Content {
  /** As `prepare` returned it. */
  readonly id: string;
  /** The time at which it was prepared. */
  readonly preparedAtMs: number;
  /** The principal that prepared it. */
  readonly principal: string;
  /** The number of this check, from 1. */
  readonly checks: number;
  /** Aborted after `checkTimeoutMs`, or when the producer closes. Pass it to your calls. */
  readonly signal: AbortSignal;

  /** @internal */
  constructor(wire: WireHalfMessage, signal: AbortSignal) {
    super(wire.message ?? WireMessage.create());
    this.id = wire.id;
    this.preparedAtMs = Number(wire.preparedAtMs);
    this.principal = wire.principal;
    this.checks = wire.checks;
    this.signal = signal;
  }
}

/** @internal */
export class Checker {
  readonly #stopping = new AbortController();
  /** By id. A slow check takes one place, however often its message is due. */
  readonly #running = new Set<string>();
  #onFreePlace = (): void => {};

  constructor(
    private readonly calls: HalfCalls,
    private readonly check: Check,
    private readonly timeoutMs: number,
  ) {
    setMaxListeners(0, this.#stopping.signal);
  }

  async run(request: Omit<CheckHalfRequest, "messagesMax" | "waitMs">): Promise<void> {
    const { signal } = this.#stopping;
    for (let failures = 0, hasWarned = false; !signal.aborted;) {
      // Each message that is fetched uses up a check, so none is fetched without a free place.
      const messagesMax = CHECKS_AT_ONCE - this.#running.size;
      if (messagesMax <= 0) {
        await new Promise<void>((resolve) => {
          this.#onFreePlace = resolve;
        });
        continue;
      }
      const due = await this.calls.due({ ...request, messagesMax, waitMs: 10_000n }, signal).catch(typed);
      if (signal.aborted) return;
      if (due instanceof Error) {
        // The first prepare creates the topic.
        if (!hasWarned && due.reason !== "TOPIC_NOT_FOUND") {
          hasWarned = true;
          this.#warn(`the checker cannot fetch half messages, and keeps trying: ${due.message}`);
        }
        await backOff(++failures, due.retryAfterMs, signal);
        continue;
      }
      [failures, hasWarned] = [0, false];
      if (due.length === 0) await backOff(0, IDLE_MS, signal);
      for (const message of due) if (!this.#running.has(message.id)) void this.#resolve(message);
    }
  }

  stop(): void {
    this.#stopping.abort();
    this.#onFreePlace();
  }

  async #resolve(message: WireHalfMessage): Promise<void> {
    const { id } = message;
    this.#running.add(id);
    const decision = await this.#ask(message).catch((error) => {
      this.#warn(`a check failed, and counts as unknown for ${id}: ${describe(error)}`);
    });
    try {
      if (decision === "commit") await this.calls.commit(id);
      if (decision === "rollback") await this.calls.rollback(id);
    } catch (error) {
      this.#warn(`the decision of a check was not carried out for ${id}: ${describe(error)}`);
    }
    this.#running.delete(id);
    this.#onFreePlace();
  }

  async #ask(message: WireHalfMessage): Promise<Decision> {
    const [cancelling, cancelled] = [new AbortController(), Promise.withResolvers<never>()];
    const cancel = (reason: Error): void => {
      cancelled.reject(reason);
      cancelling.abort(reason);
    };
    using _timer = setTimeout(
      () => cancel(new DOMException(`no answer within ${this.timeoutMs} ms`, "TimeoutError")),
      this.timeoutMs,
    );
    using _listener = addAbortListener(this.#stopping.signal, () => cancel(new ClosedError("half producer")));
    const decision = await Promise.race([
      cancelled.promise,
      Promise.try(this.check, new HalfMessage(message, cancelling.signal)),
    ]);
    if (["commit", "rollback", "unknown"].includes(decision)) return decision;
    throw unexpected("its answer", decision, "commit, rollback or unknown");
  }

  #warn(text: string): void {
    if (!this.#stopping.signal.aborted) this.calls.transport.warn(`${this.calls.topic}: ${text}`);
  }
}

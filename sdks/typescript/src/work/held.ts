import { invalid, NotHeldError } from "../errors.js";
import { SubscriptionType } from "../gen/geminga/v1/common.js";
import type { Content, Message } from "../message.js";
import { type Holder, Received } from "../received.js";
import { sendReply } from "../request.js";
import { now } from "../time.js";
import type { Transport } from "../transport.js";
import type { Job } from "./jobs.js";
import type { Session } from "./session.js";
import type { Verb } from "./settles.js";

export function receivedOf(session: Session, job: Job): Received {
  return new Received(new HeldJob(session, job), job.message, job, job.delivery);
}

/**
 * A message of a consumer or worker.
 * @internal
 */
export class HeldJob implements Holder {
  constructor(
    readonly session: Session,
    readonly job: Job,
  ) {}

  get transport(): Transport {
    return this.session.transport;
  }

  get signal(): AbortSignal {
    if (this.job.stage === "revoked" || this.job.overdue) return AbortSignal.abort(new NotHeldError());
    this.job.revocation ??= new AbortController();
    return this.job.revocation.signal;
  }

  settle(verb: Verb): Promise<void> {
    const { session, job } = this;
    const metrics = session.metrics.settle;
    const began = metrics ? now() : 0;
    if (verb.name === "extend") session.handlers.onExtend(job, Number(verb.fields?.leaseMs ?? 0), now());
    const outcome = new Promise<void>((resolve, reject) => {
      if (verb.name === "acceptUpTo" && [SubscriptionType.SHARED, SubscriptionType.KEY_SHARED].includes(session.jobs.type))
        throw invalid("acceptUpTo needs an exclusive or failover subscription: accept each message");
      session.settle(job, verb, (error) => {
        metrics?.time(began, error);
        error ? reject(error) : resolve();
      });
    });
    // A transaction reports its own failure.
    if (!verb.txn) outcome.catch(session.logFailure);
    return outcome;
  }

  reply(request: Content, message: Message): Promise<boolean> {
    return sendReply(this.transport, this.session.frame.topic, request, message);
  }
}

import { Failure } from '../api/failure';
import { credential, keepRenewal, keepToken, type Renewal, storedRenewal } from '../api/token';

const RETRY_MS = 10_000;
/** After so many failures with an expired token, the log-in ends. */
const FAILURES_MAX = 12;
/** Calls wait for a renewal only if the token expires sooner than this. */
const MARGIN_MS = 5_000;

// One at a time: an issuer that rotates refresh tokens ends the session when one is used twice.
let running: Promise<void> | undefined;

/** Asked before each call rather than by a timer, which a hidden tab or a sleeping laptop would miss. */
export async function renewIfDue(): Promise<void> {
  const renewal = storedRenewal();
  if (!renewal) return;
  if (Date.now() >= renewal.dueMs) running ??= renew(renewal).finally(() => (running = undefined));
  if (Date.now() > renewal.expiresMs - MARGIN_MS) await running;
  // A laptop wakes before its network does. A call with the expired token would end a log-in that can still be renewed.
  if (storedRenewal()?.failures)
    throw new Failure(
      'NO_ANSWER',
      `the issuer ${renewal.issuer.name} does not answer`,
      'The console keeps trying to renew your session.',
      0,
    );
}

async function renew(renewal: Renewal): Promise<void> {
  const { logIn } = credential.get();
  const next = await import('./oidc').then((oidc) => oidc.refresh(renewal)).catch(() => 'unreachable' as const);
  if (credential.get().logIn !== logIn) return;
  const failures = Date.now() < renewal.expiresMs ? 0 : (renewal.failures ?? 0) + 1;
  if (next === 'unreachable')
    keepRenewal(failures < FAILURES_MAX ? { ...renewal, failures, dueMs: Date.now() + RETRY_MS } : undefined);
  else if (next === 'refused') keepRenewal(undefined);
  else keepToken(next.token, next.renewal, logIn);
}

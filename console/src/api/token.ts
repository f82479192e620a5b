import type { Failure } from './failure';
import { store } from './store';
import type { Issuer } from './types';

const KEY = 'geminga.token';
const RENEWAL_KEY = 'geminga.renewal';

/** The state needed to refresh the token at an issuer. Times are by the browser's clock. */
export type Renewal = {
  issuer: Issuer;
  refreshToken: string;
  /** The token of the issuer's answer that the broker accepts. */
  uses: 'access_token' | 'id_token';
  dueMs: number;
  expiresMs: number;
  /** Tries since the token expired at which the issuer did not answer. */
  failures?: number;
};

let logIns = 0;

/** The token of this tab, or why the last one ended. `logIn` changes with each log-in, but not when the token is renewed. */
export const credential = store<{ token?: string; ended?: Failure; logIn?: number }>({
  token: sessionStorage.getItem(KEY) ?? undefined,
  logIn: logIns,
});

export const storedRenewal = () => JSON.parse(sessionStorage.getItem(RENEWAL_KEY) ?? 'null') as Renewal | null;

export function keepRenewal(renewal: Renewal | undefined) {
  if (renewal) sessionStorage.setItem(RENEWAL_KEY, JSON.stringify(renewal));
  else sessionStorage.removeItem(RENEWAL_KEY);
}

export function keepToken(token: string, renewal?: Renewal, logIn = ++logIns) {
  sessionStorage.setItem(KEY, token);
  keepRenewal(renewal);
  credential.set({ token, logIn });
}

export function dropToken(ended?: Failure) {
  sessionStorage.removeItem(KEY);
  keepRenewal(undefined);
  credential.set({ ended });
}

import { request } from '../api/call';
import { Failure } from '../api/failure';
import { keepToken, type Renewal } from '../api/token';
import type { Me } from '../api/types';

/** In the mode `observe` an invalid token is let through, with the reason. */
export const unaccepted = (problem: string) =>
  new Failure('UNAUTHENTICATED', problem, 'Log in with a valid password or token.', 401);

/** Keeps the token if the broker accepts it. */
export async function tryToken(token: string, renewal?: Renewal) {
  if (!/^[\x21-\x7e]+$/.test(token)) throw unaccepted('a token contains only printable ASCII characters');
  await keepIfAccepted(token, renewal);
}

/** The whole header takes the place of a token, which has no space. */
export const tryPassword = (user: string, password: string) =>
  keepIfAccepted(`Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)))}`);

async function keepIfAccepted(token: string, renewal?: Renewal) {
  const me = await request<Me>('GET', '/v1/auth/whoami', { token });
  if (me.problem || me.principal === 'anonymous') throw unaccepted(me.problem || 'the token does not identify a principal');
  keepToken(token, renewal);
}

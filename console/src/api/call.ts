import { renewIfDue } from '../session/renew';
import { Failure } from './failure';
import { credential, dropToken } from './token';

type Options = { body?: unknown; signal?: AbortSignal; token?: string; slow?: boolean };

// A frozen broker never closes its connection. Writes and large reads get a longer timeout.
const GET_MS = 15_000;
const OTHER_MS = 60_000;

export async function request<T>(method: string, url: string, { body, signal, token, slow }: Options = {}): Promise<T> {
  const headers: Record<string, string> = { accept: 'application/json' };
  if (token) headers.authorization = token.startsWith('Basic ') ? token : `Bearer ${token}`;
  if (body !== undefined) headers['content-type'] = 'application/json';
  const stop = new AbortController();
  const abort = () => stop.abort();
  const timer = setTimeout(abort, method === 'GET' && !slow ? GET_MS : OTHER_MS);
  signal?.addEventListener('abort', abort);
  if (signal?.aborted) abort();
  let response: Response, text: string;
  try {
    response = await fetch(url, { method, headers, body: JSON.stringify(body), signal: stop.signal, cache: 'no-store' });
    text = await response.text();
  } catch {
    const advice =
      method === 'GET'
        ? 'The console keeps retrying. You can also open it on any other broker.'
        : 'The request may have taken effect: check before you retry.';
    throw new Failure('NO_ANSWER', `${location.host} does not answer`, advice, 0);
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener('abort', abort);
  }
  const answer = parse(text);
  if (response.ok && answer) return answer as T;
  const error = answer?.error;
  if (error?.reason) throw new Failure(error.reason, error.message, error.advice, response.status, error.details);
  throw new Failure(
    `HTTP_${response.status}`,
    'the response did not come from a broker',
    'Check the proxy in front of the brokers.',
    response.status,
  );
}

function parse(text: string): { error?: Pick<Failure, 'reason' | 'message' | 'advice' | 'details'> } | undefined {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** A call of the REST API, with the token of this tab. */
export async function call<T>(method: string, path: string, options: Options = {}): Promise<T> {
  await renewIfDue();
  const { token } = credential.get();
  try {
    return await request<T>(method, `/v1${path}`, { ...options, token });
  } catch (error) {
    if (error instanceof Failure && error.status === 401 && token && token === credential.get().token) dropToken(error);
    throw error;
  }
}

export const get = <T>(path: string, signal?: AbortSignal) => call<T>('GET', path, { signal });
export const post = <T>(path: string, body: unknown = {}, signal?: AbortSignal) => call<T>('POST', path, { body, signal });

// The authorization code flow with PKCE. It is loaded when somebody logs in, or a token is renewed.
import * as oauth from 'oauth4webapi';
import { Failure } from '../api/failure';
import type { Renewal } from '../api/token';
import type { Issuer } from '../api/types';
import { isLoopback } from './readOnly';
import { tryToken } from './tryToken';

type Begun = { issuer: Issuer; state: string; nonce: string; verifier: string; back: string };

const KEY = 'geminga.log-in';
const REDIRECT = `${location.origin}/console/callback`;
const TIMEOUT_MS = 10_000;
/** A token is renewed after this part of its lifetime. */
const RENEW_AT = 0.75;
const ADVICE = `Try again. The issuer must know a public client with the redirect URI ${REDIRECT}, and allow this origin.`;

const options = (issuer: Issuer) => ({
  [oauth.allowInsecureRequests]: isLoopback(new URL(issuer.url).hostname),
  signal: AbortSignal.timeout(TIMEOUT_MS),
});

async function discover(issuer: Issuer) {
  const url = new URL(issuer.url);
  return oauth.processDiscoveryResponse(url, await oauth.discoveryRequest(url, options(issuer)));
}

function failed(error: unknown): never {
  if (error instanceof Failure) throw error;
  const isFromIssuer = error instanceof oauth.AuthorizationResponseError || error instanceof oauth.ResponseBodyError;
  const message = isFromIssuer ? `the issuer says: ${error.error_description ?? error.error}` : (error as Error).message;
  throw new Failure('LOG_IN_FAILED', message, ADVICE);
}

/** Redirects to the issuer. */
export async function begin(issuer: Issuer) {
  if (!isSecureContext)
    throw new Failure('LOG_IN_FAILED', 'single sign-on needs https or a loopback address', 'Open the console over https.');
  const server = await discover(issuer).catch(failed);
  const url = new URL(server.authorization_endpoint ?? failed(new Error('the issuer has no authorization endpoint')));
  if (url.protocol !== 'https:' && !(url.protocol === 'http:' && isLoopback(url.hostname)))
    failed(new Error('the issuer’s page is not https'));
  const begun: Begun = {
    issuer,
    state: oauth.generateRandomState(),
    nonce: oauth.generateRandomNonce(),
    verifier: oauth.generateRandomCodeVerifier(),
    back: location.pathname + location.search,
  };
  // Claims that name a person or groups come with these, but an issuer may refuse a scope that it does not know.
  const usual = ['profile', 'email', 'groups'].filter((scope) => server.scopes_supported?.includes(scope));
  const scopes = new Set(['openid', ...(issuer.scopes.length ? issuer.scopes : usual)]);
  const query = {
    response_type: 'code',
    client_id: issuer.client_id,
    redirect_uri: REDIRECT,
    scope: [...scopes].join(' '),
    state: begun.state,
    nonce: begun.nonce,
    code_challenge: await oauth.calculatePKCECodeChallenge(begun.verifier),
    code_challenge_method: 'S256',
  };
  issuer.params.forEach(([name, value]) => url.searchParams.append(name, value));
  Object.entries(query).forEach(([name, value]) => url.searchParams.set(name, value));
  sessionStorage.setItem(KEY, JSON.stringify(begun));
  location.assign(url);
}

/** Takes the issuer's answer from the address, and puts the link that was opened in its place. */
export async function finish() {
  const answer = new URL(location.href);
  const begun = JSON.parse(sessionStorage.getItem(KEY) ?? 'null') as Begun | null;
  sessionStorage.removeItem(KEY);
  history.replaceState(null, '', begun?.back ?? '/console/');
  if (!begun) throw new Failure('LOG_IN_FAILED', 'no login was started in this tab', 'Log in again.');
  const tokens = await redeem(begun, answer).catch(failed);
  const { access_token, id_token } = tokens;
  await tryToken(access_token, renewalOf(tokens, begun.issuer, 'access_token')).catch((error) =>
    id_token ? tryToken(id_token, renewalOf(tokens, begun.issuer, 'id_token')) : Promise.reject(error),
  );
}

/** Gets the next token of the same kind. Throws where another try may succeed. */
export async function refresh({
  issuer,
  refreshToken,
  uses,
}: Renewal): Promise<{ token: string; renewal?: Renewal } | 'refused'> {
  const server = await discover(issuer);
  const client = { client_id: issuer.client_id };
  const response = await oauth.refreshTokenGrantRequest(server, client, oauth.None(), refreshToken, options(issuer));
  if ([400, 401, 403].includes(response.status)) return 'refused';
  const tokens = await oauth.processRefreshTokenResponse(server, client, response);
  const token = tokens[uses];
  return token ? { token, renewal: renewalOf(tokens, issuer, uses, refreshToken) } : 'refused';
}

/** From the token's lifetime, not its end: the browser's clock may differ from the issuer's. */
function renewalOf(
  tokens: oauth.TokenEndpointResponse,
  issuer: Issuer,
  uses: Renewal['uses'],
  former?: string,
): Renewal | undefined {
  const claims = oauth.getValidatedIdTokenClaims(tokens);
  const ofIdToken = claims && claims.exp - claims.iat;
  const seconds = uses === 'id_token' ? ofIdToken : (tokens.expires_in ?? ofIdToken);
  const refreshToken = tokens.refresh_token ?? former;
  if (!refreshToken || !seconds) return undefined;
  return { issuer, refreshToken, uses, dueMs: Date.now() + seconds * 1000 * RENEW_AT, expiresMs: Date.now() + seconds * 1000 };
}

async function redeem({ issuer, state, nonce, verifier }: Begun, answer: URL) {
  const server = await discover(issuer);
  const client = { client_id: issuer.client_id };
  const code = oauth.validateAuthResponse(server, client, answer, state);
  const response = await oauth.authorizationCodeGrantRequest(
    server,
    client,
    oauth.None(),
    code,
    REDIRECT,
    verifier,
    options(issuer),
  );
  return oauth.processAuthorizationCodeResponse(server, client, response, { expectedNonce: nonce });
}

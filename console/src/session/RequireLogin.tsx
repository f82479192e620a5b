import type { ComponentChildren } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { get, request } from '../api/call';
import { Failure, failure } from '../api/failure';
import { useAsk } from '../api/poll';
import { credential, dropToken } from '../api/token';
import type { Config, Me } from '../api/types';
import { Problem } from '../ui/Problem';
import { LogIn } from './LogIn';
import { SessionContext } from './session';
import { unaccepted } from './tryToken';

const EVERY_MS = 15_000;

/** Null: the user must log in. */
async function whoAmI(signal: AbortSignal): Promise<Me | null> {
  try {
    const me = await get<Me>('/auth/whoami', signal);
    if (me.problem && credential.get().token) dropToken(unaccepted(me.problem));
    return me.mode === 'on' && me.principal === 'anonymous' && me.grants.length === 0 ? null : me;
  } catch (error) {
    if (error instanceof Failure && error.status === 401) return null;
    throw error;
  }
}

/** Shows the console to admitted users and the login page to others, at the same URL. */
export function RequireLogin({ children }: { children: ComponentChildren }) {
  const { token, ended, logIn } = credential.use();
  const [returning, setReturning] = useState(location.pathname === '/console/callback');
  const [wanted, setWanted] = useState<{ failure?: Failure }>();
  const [shutOut, setShutOut] = useState(false);

  useEffect(() => {
    if (!returning) return;
    import('./oidc')
      .then((oidc) => oidc.finish())
      .catch((error) => setWanted({ failure: failure(error) }))
      .finally(() => setReturning(false));
  }, []);
  useEffect(() => void (token && setWanted(undefined)), [token]);

  // Stop polling after a refusal: each attempt would add a line to the audit log.
  const asks = !returning && (!!token || !shutOut);
  // Not keyed by the token: a renewal must not take the page away, with what was typed into it.
  const who = useAsk(asks && `me ${logIn}`, whoAmI, { everyMs: EVERY_MS });
  useEffect(() => void (who.data === null && !token && setShutOut(true)), [who.data]);
  const me = who.data;
  const logsIn = !returning && (!asks || me === null || !!ended || !!wanted);
  const config = useAsk(logsIn && 'config', (signal) => request<Config>('GET', '/console/config.json', { signal }), {
    everyMs: 0,
  });

  if (logsIn && config.data) {
    const without = () => (setWanted(undefined), credential.set({ token, logIn }));
    return <LogIn config={config.data} ended={ended} failure={wanted?.failure} without={me ? without : undefined} />;
  }
  if (me && !logsIn)
    return <SessionContext.Provider value={{ me, logIn: () => setWanted({}) }}>{children}</SessionContext.Provider>;
  return (
    <main class="login">
      <Problem failure={who.failure ?? config.failure} />
    </main>
  );
}

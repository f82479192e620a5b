import { get } from '../api/call';
import { Failure } from '../api/failure';
import { withQuery } from '../api/paths';
import { type Polled, useAsk } from '../api/poll';
import type { Action, Actions } from '../api/types';
import { readOnlyHere } from './readOnly';
import { useSession } from './session';

export type Rights = Polled<Actions> & {
  readOnly: boolean;
  may: (action: Action) => boolean;
  /** For buttons that change something. */
  mayChange: (action: Action) => boolean;
};

const EVERY_MS = 15_000;
// So that a page that was open before needs no round trip to know what to ask for.
const known = new Map<string, Actions>();
const actionsOn = (scope: string, signal?: AbortSignal) => get<Actions>(withQuery('/console/actions', { scope }), signal);

/** The actions that the console offers on a scope; `/` is the cluster. Nothing, until the server has answered. */
export function useRights(scope: string | undefined): Rights {
  const { me } = useSession();
  const key = scope && JSON.stringify([me.principal, me.grants, scope]);
  const polled = useAsk(key, (signal) => actionsOn(scope!, signal), { everyMs: EVERY_MS });
  if (key && polled.data) known.set(key, polled.data);
  const data = key ? known.get(key) : undefined;
  const readOnly = !!data?.read_only || readOnlyHere(me, location.hostname);
  const may = (action: Action) => !!data?.actions.includes(action);
  return { data, failure: polled.failure, readOnly, may, mayChange: (action) => !readOnly && may(action) };
}

/** Checks a typed scope first, so that a typo leaves no denial in the audit log. */
export async function need(action: Action, scope: string) {
  if ((await actionsOn(scope)).actions.includes(action)) return;
  throw new Failure(
    'PERMISSION_DENIED',
    `you may not ${action} on ${scope}`,
    'Choose a name within your grants, or ask an administrator for one.',
    403,
  );
}

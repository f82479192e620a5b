import { navigate, useSearch } from 'wouter-preact/use-browser-location';
import { type Query, withQuery } from '../api/paths';

const changed = (change: Query) =>
  withQuery(location.pathname, { ...Object.fromEntries(new URLSearchParams(location.search)), ...change });

/** The state of a view is its query string, so that its URL can be shared. */
export function useQuery() {
  const params = new URLSearchParams(useSearch());
  return {
    text: (name: string) => params.get(name) ?? '',
    number: (name: string) => Math.min(2 ** 31, Math.max(0, Math.floor(Number(params.get(name))) || 0)),
    /** The first choice is the default. */
    oneOf: <T extends string>(name: string, choices: readonly T[]) =>
      choices.find((one) => one === params.get(name)) ?? choices[0]!,
    /** For a Link; the tilde keeps the router from adding its base again. */
    link: (change: Query) => `~${changed(change)}`,
    go: (change: Query) => navigate(changed(change)),
    /** Adds no history entry: for typing and scrolling. */
    replace: (change: Query) => navigate(changed(change), { replace: true }),
  };
}

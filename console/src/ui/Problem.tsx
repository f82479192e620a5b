import type { ComponentChildren } from 'preact';
import type { Failure } from '../api/failure';
import type { Polled } from '../api/poll';

export function Problem({ failure }: { failure?: Failure }) {
  if (!failure) return null;
  return (
    <div class="problem" role="alert">
      <p>
        <code>{failure.reason}</code> {failure.message}
      </p>
      {failure.marked && (
        <p class="marked">
          {failure.marked[0]}
          <mark>{failure.marked[1]}</mark>
          {failure.marked[2]}
        </p>
      )}
      <p>{failure.advice}</p>
    </div>
  );
}

/** Shows a response, or the error. */
export function Shown<T>({ of, children }: { of: Polled<T>; children: (data: T) => ComponentChildren }) {
  if (of.data !== undefined) return <>{children(of.data)}</>;
  return of.failure ? <Problem failure={of.failure} /> : <p class="loading">Loading…</p>;
}

export const Empty = ({ children }: { children: ComponentChildren }) => <p class="empty">{children}</p>;

export const NotGranted = ({ role, scope }: { role: string; scope: string }) => (
  <Empty>
    This needs a grant that you do not have: the role <code>{role}</code> on <code>{scope}</code>.
  </Empty>
);

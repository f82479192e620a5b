import { useEffect } from 'preact/hooks';
import { stale } from '../api/poll';
import { useSession } from '../session/session';
import { clock } from '../text/format';
import { notice } from '../ui/Change';

export function Stale() {
  const all = stale.use();
  // The slowest poll has the oldest response, which says least about the age of the data.
  const [last] = all.toSorted((a, b) => b.sinceMs - a.sinceMs);
  if (!last) return null;
  const { reason, message, advice } = last.failure;
  return (
    <p class="banner warn" role="alert">
      <strong>Stale since {clock(last.sinceMs)}.</strong> <code>{reason}</code> {message}. {advice}
    </p>
  );
}

export function ReadOnly() {
  const { me } = useSession();
  return (
    <p class="banner">
      <strong>Read-only:</strong> you are not authenticated, and not on the broker’s machine.{' '}
      {me.mode === 'open' ? 'To make changes, open the console on loopback or enable authentication.' : 'Log in to make changes.'}
    </p>
  );
}

const NOTICE_MS = 8000;

export function Notice() {
  const now = notice.use();
  useEffect(() => {
    // Effects run late, so this timer can fire after a newer notice was set.
    const timer = setTimeout(() => notice.get() === now && notice.set(undefined), NOTICE_MS);
    return () => clearTimeout(timer);
  }, [now]);
  return (
    <div class="notice" role="status">
      {now && <p>{now.text}</p>}
    </div>
  );
}

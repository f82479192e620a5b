import { useEffect, useState } from 'preact/hooks';
import { Link } from 'wouter-preact';
import { get } from '../api/call';
import { subscriptionPath, topicPath, withQuery } from '../api/paths';
import { useAsk } from '../api/poll';
import type { Activities, Lags } from '../api/types';
import { Dialog } from '../ui/Dialog';
import { TopicName } from '../ui/stats';
import { Empty, Shown } from '../ui/Problem';

/** Ctrl+K finds a topic or a subscription from any page. */
export function GoTo() {
  const [open, setOpen] = useState(false);
  useEffect(() => {
    function pressed(event: KeyboardEvent) {
      if (event.key !== 'k' || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      setOpen(true);
    }
    addEventListener('keydown', pressed);
    return () => removeEventListener('keydown', pressed);
  }, []);
  return (
    <>
      <button class="go-to" aria-keyshortcuts="Control+K Meta+K" aria-haspopup="dialog" onClick={() => setOpen(true)}>
        Go to… <kbd aria-hidden="true">Ctrl K</kbd>
      </button>
      {open && <Finder close={() => setOpen(false)} />}
    </>
  );
}

async function find(contains: string, signal: AbortSignal) {
  const query = { contains, page_size: 6 };
  const [{ topics }, { subscriptions }] = await Promise.all([
    get<Activities>(withQuery('/console/topics', query), signal),
    get<Lags>(withQuery('/console/lag', query), signal),
  ]);
  return [
    ...topics.map(({ name }) => ({ kind: 'topic', name, href: topicPath(name) })),
    ...subscriptions.map(({ topic, name }) => ({
      kind: 'subscription',
      name: `${topic}:${name}`,
      href: subscriptionPath(topic, name),
    })),
  ];
}

function steer(event: KeyboardEvent) {
  const stops = [...(event.currentTarget as HTMLElement).querySelectorAll<HTMLElement>('input, a')];
  const at = stops.indexOf(event.target as HTMLElement);
  if (event.key === 'Enter' && at === 0) stops[1]?.click();
  else if (event.key === 'ArrowDown') stops[at + 1]?.focus();
  else if (event.key === 'ArrowUp') stops[at - 1]?.focus();
  else return;
  event.preventDefault();
}

function Finder({ close }: { close: () => void }) {
  const [text, setText] = useState('');
  const found = useAsk(`find ${text}`, (signal) => find(text, signal), { keep: true });
  return (
    <Dialog title="Go to" close={close}>
      <div class="stack" onKeyDown={steer}>
        <input
          aria-label="Topic or subscription"
          placeholder="Topic or subscription"
          spellcheck={false}
          onInput={(event) => setText(event.currentTarget.value.trim())}
        />
        <Shown of={found}>
          {(all) =>
            all.length === 0 ? (
              <Empty>No matches.</Empty>
            ) : (
              <ul class="found">
                {all.map(({ kind, name, href }) => (
                  <li key={href}>
                    <Link href={href} onClick={close}>
                      <TopicName name={name} /> <small>{kind}</small>
                    </Link>
                  </li>
                ))}
              </ul>
            )
          }
        </Shown>
      </div>
    </Dialog>
  );
}

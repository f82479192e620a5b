import type { ComponentChildren } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { Link } from 'wouter-preact';
import { post } from '../../api/call';
import { type Failure, failure } from '../../api/failure';
import { subscriptionPath, topicPath } from '../../api/paths';
import type { DeadLetter, DeadLetters as Page, Subscription, SubscriptionLag, TakenOff } from '../../api/types';
import { type Rights, useRights } from '../../session/rights';
import { inLine, visible } from '../../text/body';
import { command } from '../../text/command';
import { count, plural, sum } from '../../text/format';
import { Change } from '../../ui/Change';
import { CopyAs } from '../../ui/Copy';
import { Field, type Form, options, submitted } from '../../ui/Field';
import { Progress } from '../../ui/stats';
import { Section } from '../../ui/Page';
import { Empty, NotGranted, Problem, Shown } from '../../ui/Problem';
import { useWork } from '../../ui/work';
import { MessageList } from '../messages/MessageList';
import type { Message } from '../messages/reader';
import { type Filter, filterOf, flagsOf, type SoFar, removeDeadLetters } from './deadLetterActions';

const PAGE_LETTERS = 200;
const KEY_MAX = 60;
const RECEIVERS = { own: 'Only this subscription', all: 'All subscriptions and readers, as new messages' };

type Props = { sub: Subscription; lag: SubscriptionLag; ownRights: Rights; topicRights: Rights };

export function DeadLetters({ sub, lag, ownRights, topicRights }: Props) {
  const dead = lag.dead_letter_topic;
  const rights = useRights(dead);
  const [changes, setChanges] = useState(0);
  const [filter, setFilter] = useState<Filter>({});
  const filtered = Object.keys(filter).length > 0;
  const soFar = sum(sub.cursors, (cursor) => cursor.dead_letters);
  const buttons = (picked: Filter, what: string) => {
    const props = { sub, filter: picked, what, done: () => setChanges((n) => n + 1) };
    return (
      rights.mayChange('consume') && (
        <>
          {topicRights.mayChange('publish') && <Replay {...props} />}
          {ownRights.mayChange('consume') && <Discard {...props} />}
        </>
      )
    );
  };
  const commands = () => {
    const [names, flags] = [[sub.topic, sub.name, ...(filter.ids ?? [])], flagsOf(filter)];
    return {
      'List them': command('sub dlq ls', names, flags),
      'Replay them': command('sub dlq replay', names, flags),
      'Discard them': command('sub dlq discard', names, { ...flags, all: !filtered }),
    };
  };
  const actions = (
    <>
      <CopyAs small of={commands} />
      {soFar > 0 && lag.dead_letters !== 0 && buttons(filter, filtered ? 'the matching dead letters' : 'all dead letters')}
    </>
  );
  return (
    <Section title="Dead letters" actions={actions}>
      {soFar === 0 ? (
        <Empty>The dead-letter queue is empty.</Empty>
      ) : (
        <Shown of={rights}>
          {() =>
            rights.may('consume') ? (
              <>
                <FilterForm set={setFilter} />
                <p class="quiet">
                  The dead-letter queue is stored in <Link href={topicPath(dead)}>{dead}</Link>, by segment and oldest first.
                </p>
                <Letters
                  key={`${dead} ${changes} ${JSON.stringify(filter)}`}
                  {...{ sub, dead, rights, filter }}
                  waiting={lag.dead_letters}
                  empty={filtered ? 'No dead letter matches.' : 'All were replayed or discarded.'}
                  actions={(id) => buttons({ ids: [id] }, `dead letter ${id}`)}
                />
              </>
            ) : (
              <NotGranted role="consume" scope={dead} />
            )
          }
        </Shown>
      )}
    </Section>
  );
}

function FilterForm({ set }: { set: (filter: Filter) => void }) {
  const work = useWork();
  const input = (name: string, label: string, placeholder?: string) => (
    <Field label={label}>
      <input name={name} placeholder={placeholder} />
    </Field>
  );
  return (
    <form class="card stack" onSubmit={submitted((form) => work.run(async () => set(filterOf(form.text))))}>
      <div class="fields">
        {input('reason', 'Reason', 'contains')}
        {input('key', 'Key')}
        {input('header', 'Header', 'NAME=VALUE')}
        {input('since', 'Since', '15m-ago')}
        {input('until', 'Until')}
        {input('ids', 'Ids', '0:17 0:20-29')}
        <button class="primary">Filter</button>
      </div>
      <Problem failure={work.failure} />
    </form>
  );
}

type ListProps = {
  sub: Subscription;
  dead: string;
  rights: Rights;
  filter: Filter;
  waiting?: number;
  empty: string;
  actions: (id: string) => ComponentChildren;
};

function Letters({ sub, dead, rights, filter, waiting, empty, actions }: ListProps) {
  const [{ page, busy, problem }, setState] = useState<{ page?: Page; busy?: boolean; problem?: Failure }>({ busy: true });
  const lookedAt = useRef(waiting);
  /** Adds the next page to `before`; without that, reads from the start. */
  async function read(before?: Page) {
    setState({ page, busy: true });
    lookedAt.current = waiting;
    try {
      const request = { filter, page_size: PAGE_LETTERS, page_token: before?.next_page_token };
      const next = await post<Page>(`${subscriptionPath(sub.topic, sub.name)}/dead-letters/search`, request);
      setState({ page: { ...next, letters: [...(before?.letters ?? []), ...next.letters] } });
    } catch (error) {
      setState({ page, problem: failure(error) });
    }
  }
  useEffect(() => void read(), []);
  // A short list reloads when the count changes, so new dead letters appear by themselves.
  useEffect(() => {
    const isShort = page && !page.next_page_token && page.letters.length < PAGE_LETTERS;
    if (isShort && !busy && lookedAt.current !== waiting) void read();
  }, [waiting, busy]);

  const idOf = ({ segment, offset }: Message) => `${segment}:${offset}`;
  const messages = page?.letters.map((letter): Message => ({ ...letter.message, segment: letter.segment })) ?? [];
  const letters = new Map(messages.map((message, n) => [message, page!.letters[n]!]));
  const goesOn = page?.next_page_token ? page : undefined;
  return (
    <>
      {!page && busy && <p class="loading">Loading…</p>}
      {page?.letters.length === 0 && <Empty>{goesOn ? 'None so far.' : empty}</Empty>}
      {/* A letter goes back by a replay, not as a copy into the dead-letter topic. */}
      <MessageList
        topic={dead}
        messages={messages}
        rights={{ ...rights, mayChange: () => false }}
        instead={{ title: 'Origin, attempts, reason, key', of: (message) => why(letters.get(message)!) }}
        actions={(message) => !letters.get(message)!.foreign && actions(idOf(message))}
      />
      <Problem failure={problem} />
      {(page || problem) && (
        <div class="more">
          <button aria-busy={busy} onClick={() => busy || read(goesOn)}>
            {!page ? 'Try again' : goesOn ? 'Continue' : 'Check for new messages'}
          </button>
        </div>
      )}
    </>
  );
}

function why({ message, foreign, topic, subscription, origin, attempts, reason }: DeadLetter): string {
  if (!origin) return '';
  const key = message.key === undefined ? '' : ` · key ${inLine(message.key, message.cut).slice(0, KEY_MAX)}`;
  const whose = foreign ? `${topic}:${subscription} ` : '';
  return visible(`${whose}${origin} · ${plural(attempts, 'attempt')} · ${reason}`) + key;
}

type ChangeProps = { sub: Subscription; filter: Filter; what: string; done: () => void };

/** Runs a replay or a discard to its end, and shows how far it is. */
function useTakeOff(verb: 'Replayed' | 'Discarded', path: string, { sub, filter, done }: ChangeProps) {
  const [soFar, setSoFar] = useState<SoFar>();
  const run = (request: object, closed: AbortSignal) => {
    const step = (page_token: string) =>
      post<TakenOff>(`${subscriptionPath(sub.topic, sub.name)}/${path}`, { ...request, filter, page_token });
    return removeDeadLetters(verb, step, setSoFar, closed).finally(() => (setSoFar(undefined), done()));
  };
  const progress = soFar && (
    <Progress label={verb} done={soFar.left ? soFar.taken / (soFar.taken + soFar.left) : 1}>
      {count(soFar.taken)} {verb.toLowerCase()}, {count(soFar.left)} left to look at
    </Progress>
  );
  return { run, progress };
}

function Replay(props: ChangeProps) {
  const { run, progress } = useTakeOff('Replayed', 'replay', props);
  const replay = (form: Form, closed: AbortSignal) => run({ all_subscriptions: form.text('to') === 'all' }, closed);
  return (
    <Change label="Replay" title={`Replay ${props.what}`} small run={replay}>
      <p>
        Each message is delivered to <code>{props.sub.name}</code> once more and removed from the dead-letter queue.
      </p>
      <Field label="Deliver to">
        <select name="to">{options(RECEIVERS)}</select>
      </Field>
      {progress}
    </Change>
  );
}

function Discard(props: ChangeProps) {
  const { run, progress } = useTakeOff('Discarded', 'dead-letters/discard', props);
  return (
    <Change label="Discard" title={`Discard ${props.what}`} small danger run={(_, closed) => run({ all: true }, closed)}>
      <p>Each message is removed from the dead-letter queue and never delivered again.</p>
      {progress}
    </Change>
  );
}

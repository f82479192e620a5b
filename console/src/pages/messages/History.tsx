import { useState } from 'preact/hooks';
import { Link } from 'wouter-preact';
import { call } from '../../api/call';
import { messagePath, subscriptionPath, topicPath, withQuery } from '../../api/paths';
import { useAsk } from '../../api/poll';
import type { Consumer } from '../../api/types';
import { visible } from '../../text/body';
import { command } from '../../text/command';
import { sentence, withTime } from '../../text/format';
import type { Tone } from '../../text/health';
import { CopyAs } from '../../ui/Copy';
import { Onward } from '../../ui/lists';
import { Section } from '../../ui/Page';
import { Shown } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { Badge, Time, Unknown } from '../../ui/stats';
import { Table } from '../../ui/Table';
import { ConsumerLink } from '../clients/links';

type Position = { topic: string; segment: number; offset: number };
type Status = {
  subscription: string;
  state: string;
  summary: string;
  consumer?: Consumer;
  until_ms: number;
  attempts?: number;
  last_error: string;
  dead_letters: Position[];
  replayed_as?: Position;
};
type Described = { origin?: Position; subscriptions: Status[]; next_page_token: string };

const TONES: Record<string, Tone> = { acknowledged: 'good', held: 'warn', unknown: 'warn', 'dead-lettered': 'bad' };

const stateOf = ({ state }: Status): string =>
  state.replace('MESSAGE_STATE_', '').replace('UNSPECIFIED', 'unknown').toLowerCase().replaceAll('_', '-');

const PositionLink = ({ topic, segment, offset }: Position) => (
  <Link href={messagePath(topic, segment, offset)}>{`${topic.split('/')[2]} ${segment}:${offset}`}</Link>
);

/** The state of a message in each subscription. It is not polled, since an answer may take a scan of the dead letters. */
export function History({ topic, segment, offset }: Position) {
  const [refreshes, setRefreshes] = useState(0);
  const path = withQuery(`${topicPath(topic)}/message`, { segment, offset, page_token: useQuery().text('after') });
  const described = useAsk(`${path} ${refreshes}`, (signal) => call<Described>('GET', path, { signal, slow: true }), {
    everyMs: 0,
  });
  const actions = (
    <>
      <button onClick={() => setRefreshes(refreshes + 1)}>Refresh</button>
      <CopyAs of={() => ({ 'Show its state': command('message describe', [topic, `${segment}:${offset}`]) })} />
    </>
  );
  return (
    <Section title="State in each subscription" actions={actions}>
      <Shown of={described}>
        {({ origin, subscriptions, next_page_token }) => (
          <>
            {origin && (
              <p>
                This message is a copy of <PositionLink {...origin} />.
              </p>
            )}
            <Table
              label="States"
              rows={subscriptions}
              id={(s) => s.subscription}
              empty="The topic has no subscriptions."
              columns={[
                {
                  title: 'Subscription',
                  look: 'words',
                  cell: (s) => <Link href={subscriptionPath(topic, s.subscription)}>{s.subscription}</Link>,
                },
                { title: 'State', cell: (s) => <Badge tone={TONES[stateOf(s)]}>{stateOf(s)}</Badge> },
                { title: 'Attempts', look: 'number minor', cell: (s) => s.attempts ?? <Unknown why="not stored" /> },
                { title: 'Details', look: 'words', cell: (s) => <Details topic={topic} status={s} /> },
              ]}
            />
            <Onward next={next_page_token} />
          </>
        )}
      </Shown>
    </Section>
  );
}

function Details({ topic, status }: { topic: string; status: Status }) {
  const { subscription, summary, consumer, until_ms, last_error, dead_letters, replayed_as } = status;
  return (
    <div class="state-details">
      <p>{sentence(withTime(visible(summary)))}.</p>
      {last_error && (
        <p>
          Last error: <code>{visible(last_error)}</code>
        </p>
      )}
      {consumer && (
        <p>
          Consumer: <ConsumerLink of={{ topic, name: subscription }} name={consumer.name} />
        </p>
      )}
      {until_ms > 0 && (
        <p>
          Until <Time ms={until_ms} />
        </p>
      )}
      {dead_letters.map((copy) => (
        <p>
          Dead letter: <PositionLink {...copy} />
        </p>
      ))}
      {replayed_as && (
        <p>
          Replayed as <PositionLink {...replayed_as} />
        </p>
      )}
    </div>
  );
}

import { Link } from 'wouter-preact';
import { withQuery } from '../../api/paths';
import { usePoll } from '../../api/poll';
import { visible } from '../../text/body';
import { command } from '../../text/command';
import { count, plural, rate } from '../../text/format';
import { CopyAs } from '../../ui/Copy';
import { Choice, Filter, Onward } from '../../ui/lists';
import { Page } from '../../ui/Page';
import { Shown } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { Silent } from '../../ui/stats';
import { type Columns, Table } from '../../ui/Table';
import { type Client, type ClientList, protocolOf } from './api';
import { ActivityLink } from './links';

const SIZE = 50;
const ACTIVITIES = 3;
const LIBRARY_LENGTH = 40;

const COLUMNS: Columns<Client> = [
  { title: 'Address', cell: (c) => <Link href={`/clients/${encodeURIComponent(c.id)}`}>{c.address}</Link> },
  { title: 'Protocol', cell: protocolOf },
  { title: 'Broker', look: 'least', cell: (c) => c.broker },
  { title: 'Name', look: 'words', cell: (c) => visible(c.name) },
  { title: 'Principal', look: 'minor words', cell: (c) => c.principal },
  {
    title: 'Library',
    look: 'least words',
    cell: ({ library }) => visible(library.length > LIBRARY_LENGTH ? `${library.slice(0, LIBRARY_LENGTH)}…` : library),
  },
  {
    title: 'Topics',
    look: 'minor words',
    cell: (c) => (
      <>
        {c.activities.slice(0, ACTIVITIES).map((one) => (
          <div>
            <span class="quiet">{one.is_producer ? 'to' : 'from'}</span> <ActivityLink of={one} />
          </div>
        ))}
        {c.activity_count > ACTIVITIES && <div class="quiet">and {count(c.activity_count - ACTIVITIES)} more</div>}
      </>
    ),
  },
  { title: 'Published', look: 'number minor', cell: (c) => `${rate(c.published_messages_per_s)}/s` },
  { title: 'Delivered', look: 'number minor', cell: (c) => `${rate(c.delivered_messages_per_s)}/s` },
];

export function Clients() {
  const query = useQuery();
  const [topic, subscription, consumer] = ['topic', 'subscription', 'consumer'].map(query.text);
  const [text, busiest] = [query.text('q').trim(), query.text('by') === 'rate'];
  const commands = () => ({
    'List them': command('client ls', text ? [text] : [], { topic, sub: subscription, consumer, busiest }),
  });
  const only = Object.entries({ consumer, subscription, topic }).filter(([, name]) => name);
  return (
    <Page title="Clients" actions={<CopyAs of={commands} />}>
      {only.length > 0 && (
        <p>
          Only {only.map(([kind, name]) => visible(`${kind} ${name}`)).join(' of ')}.{' '}
          <Link href="/clients">Show all clients</Link>
        </p>
      )}
      <ClientTable topic={topic} subscription={subscription} consumer={consumer} />
    </Page>
  );
}

export function ClientTable(only: { topic?: string; subscription?: string; consumer?: string }) {
  const query = useQuery();
  const [contains, by] = [query.text('q').trim(), query.oneOf('by', ['', 'rate'])];
  const request = { ...only, contains, order: by && 'CLIENT_ORDER_RATE', page_size: SIZE, page_token: query.text('after') };
  const listed = usePoll<ClientList>(withQuery('/console/clients', request), { keep: true });
  const empty =
    only.consumer && !contains
      ? 'No connection that you can view has this consumer. If it has left, its messages are redelivered when their lease ends.'
      : 'No matching client is connected.';
  return (
    <>
      <div class="toolbar">
        <Filter label="Filter by address, name or topic" />
        <Choice
          label="Order"
          name="by"
          now={by}
          choices={[
            ['', 'By broker'],
            ['rate', 'Busiest first'],
          ]}
        />
        {listed.data && <span class="quiet">{plural(listed.data.total, 'connection')}</span>}
      </div>
      <Shown of={listed}>
        {({ clients, next_page_token, silent_brokers }) => (
          <>
            <Silent brokers={silent_brokers} />
            <Table label="Clients" columns={COLUMNS} rows={clients} id={(c) => c.id} empty={empty} />
            <Onward next={next_page_token} />
          </>
        )}
      </Shown>
    </>
  );
}

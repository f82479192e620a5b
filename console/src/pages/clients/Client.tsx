import { post } from '../../api/call';
import { withQuery } from '../../api/paths';
import { usePoll } from '../../api/poll';
import { useRights } from '../../session/rights';
import { visible } from '../../text/body';
import { command } from '../../text/command';
import { bytes, count, rate } from '../../text/format';
import { Change } from '../../ui/Change';
import { CopyAs } from '../../ui/Copy';
import { Pager } from '../../ui/lists';
import { Page, Section } from '../../ui/Page';
import { Empty, Shown } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { Facts, Silent, Time } from '../../ui/stats';
import { type Columns, Table } from '../../ui/Table';
import { type Activity, type Client, type ClientList, protocolOf } from './api';
import { ActivityLink } from './links';

const SIZE = 50;

const COLUMNS: Columns<Activity> = [
  { title: 'Role', cell: (a) => (a.is_producer ? 'producer' : 'consumer') },
  { title: 'Topic', look: 'words', cell: (a) => <ActivityLink of={a} /> },
  { title: 'Consumer', look: 'minor words', cell: (a) => visible(a.consumer) },
  { title: 'Messages', look: 'number minor', cell: (a) => count(a.messages) },
  { title: 'Rate', look: 'number', cell: (a) => `${rate(a.messages_per_s)}/s` },
  { title: 'Bytes', look: 'number minor', cell: (a) => `${bytes(a.bytes_per_s)}/s` },
];

export function ClientPage({ id }: { id: string }) {
  const listed = usePoll<ClientList>(withQuery('/console/clients', { id }));
  const client = listed.data?.clients[0];
  return (
    <Page
      title={client ? visible(client.name) || client.address : id}
      crumbs={[{ label: 'Clients', href: '/clients' }]}
      actions={client && <Actions client={client} />}
    >
      <Shown of={listed}>
        {({ silent_brokers }) => {
          if (client) return <Details client={client} />;
          if (silent_brokers.length > 0) return <Silent brokers={silent_brokers} />;
          return <Empty>This connection is closed, or is outside your grants.</Empty>;
        }}
      </Shown>
    </Page>
  );
}

function Details({ client }: { client: Client }) {
  const at = useQuery().number('at');
  const { activities, activity_count } = client;
  return (
    <>
      <div class="card">
        <Facts
          of={{
            Protocol: protocolOf(client),
            Address: client.address,
            Principal: client.principal || undefined,
            Library: visible(client.library) || undefined,
            Tenant: client.tenant || 'none, or several',
            Broker: client.broker,
            Connected: <Time ms={client.since_ms} />,
            Published: `${rate(client.published_messages_per_s)}/s, ${bytes(client.published_bytes_per_s)}/s`,
            Delivered: `${rate(client.delivered_messages_per_s)}/s, ${bytes(client.delivered_bytes_per_s)}/s`,
          }}
        />
      </div>
      <Section title="Producers and consumers">
        <Table
          label="Producers and consumers"
          columns={COLUMNS}
          rows={activities.slice(at, at + SIZE)}
          id={(a) => [a.is_producer, a.topic, a.subscription, a.consumer].join(' ')}
        />
        <Pager total={activities.length} size={SIZE} />
        {activities.length < activity_count && <p class="quiet">These are the busiest of {count(activity_count)}.</p>}
      </Section>
    </>
  );
}

function Actions({ client: { id, tenant, address } }: { client: Client }) {
  const rights = useRights(tenant || '/');
  const commands = () => ({
    'Describe it': command('client describe', [id]),
    'Disconnect it': command('client disconnect', [id]),
  });
  async function disconnect(): Promise<string> {
    const { disconnected } = await post<{ disconnected: boolean }>('/console/clients/disconnect', { id });
    return disconnected ? `Disconnected ${address}.` : `${address} had left already.`;
  }
  return (
    <>
      <CopyAs of={commands} />
      {rights.mayChange('operate') && (
        <Change label="Disconnect" title="Disconnect the client" danger run={disconnect}>
          <p>
            The connection from <code>{address}</code> is closed with all its producers and consumers, as by a network failure.
          </p>
          <p>
            A client that still runs connects again, and may keep its messages. To keep it out, stop it or disable its principal.
          </p>
        </Change>
      )}
    </>
  );
}

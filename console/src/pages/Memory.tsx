import { Link } from 'wouter-preact';
import { withQuery } from '../api/paths';
import { usePoll } from '../api/poll';
import type { BrokerMemory, MemoryUsage, TenantMemory } from '../api/types';
import { bytes } from '../text/format';
import { Filter, Pager } from '../ui/lists';
import { Page, Section } from '../ui/Page';
import { Shown } from '../ui/Problem';
import { useQuery } from '../ui/query';
import { Progress, Silent, Unknown } from '../ui/stats';
import { type Columns, Table } from '../ui/Table';
import { TABS } from './Tenants';

const SIZE = 25;

const TENANTS: Columns<TenantMemory> = [
  { title: 'Tenant', cell: (t) => t.tenant },
  { title: 'Broker', cell: (t) => t.broker },
  { title: 'Memory', look: 'number', cell: (t) => bytes(t.bytes) },
  {
    title: 'Used for',
    look: 'words',
    cell: (t) => t.parts.map((part) => `${part.kind.replaceAll('_', ' ')} ${bytes(part.bytes)}`).join(', '),
  },
];

const BROKERS: Columns<BrokerMemory> = [
  { title: 'Broker', cell: (b) => <Link href={withQuery('/memory', { q: b.id })}>{b.id}</Link> },
  {
    title: 'Resident',
    cell: (b) =>
      b.resident_bytes === undefined ? (
        <Unknown why="its operating system does not report it" />
      ) : (
        <Progress label={`Resident memory of ${b.id}`} done={b.resident_bytes / b.limit_bytes}>
          {bytes(b.resident_bytes)}
        </Progress>
      ),
  },
  { title: 'Limit', look: 'number', cell: (b) => bytes(b.limit_bytes) },
  { title: 'Charged to tenants', look: 'number', cell: (b) => bytes(b.charged_bytes) },
];

export function Memory() {
  const query = useQuery();
  const contains = query.text('q').trim();
  const path = withQuery('/console/memory', { contains, skip: query.number('at'), page_size: SIZE });
  const usage = usePoll<MemoryUsage>(path, { keep: true });
  const empty = contains ? 'Nothing matches the filter.' : 'No memory is charged to a tenant that you can view.';
  return (
    <Page title="Tenants" tabs={TABS}>
      <div class="toolbar">
        <Filter label="Filter by tenant or broker" />
      </div>
      <Shown of={usage}>
        {({ tenants, total, brokers, silent_brokers }) => (
          <>
            <Silent brokers={silent_brokers} />
            <Table
              label="Memory by tenant"
              columns={TENANTS}
              rows={tenants}
              id={(t) => `${t.tenant} ${t.broker}`}
              empty={empty}
            />
            <Pager total={total} size={SIZE} />
            {brokers.length > 0 && (
              <Section title="Brokers">
                <Table label="Memory by broker" columns={BROKERS} rows={brokers} id={(b) => b.id} />
              </Section>
            )}
          </>
        )}
      </Shown>
    </Page>
  );
}

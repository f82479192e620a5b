import { createContext } from 'preact';
import { useContext, useState } from 'preact/hooks';
import { Link } from 'wouter-preact';
import { scopePath, withQuery } from '../api/paths';
import { usePoll } from '../api/poll';
import { useRights } from '../session/rights';
import { useSession } from '../session/session';
import { Time } from '../ui/stats';
import { Onward } from '../ui/lists';
import { Page } from '../ui/Page';
import { Shown } from '../ui/Problem';
import { useQuery } from '../ui/query';
import { Table } from '../ui/Table';

type Tenant = { name: string; created_at_ms?: number };

// Each row reads the metadata store, so pages are short and asked for seldom.
const EVERY_MS = 30_000;
const PAGE_SIZE = 25;

const NamespacePage = createContext(scopePath);

export const TABS = [
  { label: 'Namespaces', href: '/tenants' },
  { label: 'Memory', href: '/memory' },
  { label: 'Disk usage', href: '/disk' },
];

export const Tenants = () => (
  <Page title="Tenants" tabs={TABS}>
    <TenantList pageOf={scopePath} />
  </Page>
);

/** The tenants that the caller may see, and their namespaces, each with a link to `pageOf` it. */
export function TenantList({ pageOf }: { pageOf: (namespace: string) => string }) {
  const cluster = useRights('/');
  return (
    <NamespacePage.Provider value={pageOf}>
      <Shown of={cluster}>{() => (cluster.may('list') ? <AllTenants /> : <OwnTenants />)}</Shown>
    </NamespacePage.Provider>
  );
}

function AllTenants() {
  const path = withQuery('/tenants', { page_size: PAGE_SIZE, page_token: useQuery().text('after') });
  const list = usePoll<{ tenants: Tenant[]; next_page_token: string }>(path, { everyMs: EVERY_MS });
  return (
    <Shown of={list}>
      {({ tenants, next_page_token }) => (
        <>
          <TenantTable tenants={tenants} listsAll />
          <Onward next={next_page_token} />
        </>
      )}
    </Shown>
  );
}

/** The tenants (depth 1) or namespaces (depth 2) that the caller's grants name. */
function useGranted(depth: 1 | 2): string[] {
  const paths = useSession().me.grants.map(({ scope }) => scope.split('/').slice(0, depth));
  const whole = paths.filter((names) => names.length === depth && names.every((name) => name && !name.includes('*')));
  return [...new Set(whole.map((names) => names.join('/')))].sort();
}

const OwnTenants = () => <TenantTable tenants={useGranted(1).map((name) => ({ name }))} />;

const TenantTable = ({ tenants, listsAll }: { tenants: Tenant[]; listsAll?: boolean }) => (
  <Table
    label="Tenants"
    rows={tenants}
    id={(t) => t.name}
    empty="There are no tenants that you can view."
    columns={[
      { title: 'Tenant', cell: (t) => <Link href={scopePath(t.name)}>{t.name}</Link> },
      { title: 'Namespaces', cell: (t) => (listsAll ? <Namespaces tenant={t.name} /> : <OwnNamespaces tenant={t.name} />) },
      listsAll && { title: 'Created', look: 'minor', cell: (t) => !!t.created_at_ms && <Time ms={t.created_at_ms} /> },
    ]}
  />
);

function OwnNamespaces({ tenant }: { tenant: string }) {
  const rights = useRights(tenant);
  const granted = useGranted(2).filter((name) => name.startsWith(`${tenant}/`));
  return <Shown of={rights}>{() => (rights.may('list') ? <Namespaces tenant={tenant} /> : <Names names={granted} />)}</Shown>;
}

function Namespaces({ tenant }: { tenant: string }) {
  const [page_token, go] = useState('');
  const path = withQuery(`/tenants/${encodeURIComponent(tenant)}/namespaces`, { page_size: PAGE_SIZE, page_token });
  const list = usePoll<{ namespaces: { name: string }[]; next_page_token: string }>(path, { everyMs: EVERY_MS, keep: true });
  return (
    <Shown of={list}>
      {({ namespaces, next_page_token }) => (
        <div class="actions">
          <Names names={namespaces.map(({ name }) => name)} />
          {(next_page_token || page_token) && (
            <button class="small" onClick={() => go(next_page_token)}>
              {next_page_token ? 'Next namespaces' : 'First namespaces'}
            </button>
          )}
        </div>
      )}
    </Shown>
  );
}

function Names({ names }: { names: string[] }) {
  const pageOf = useContext(NamespacePage);
  return (
    <div class="actions">
      {names.length === 0 && <span class="quiet">none</span>}
      {names.map((name) => (
        <Link key={name} href={pageOf(name)}>
          {name.split('/')[1]}
        </Link>
      ))}
    </div>
  );
}

import { Link } from 'wouter-preact';
import { withQuery } from '../../api/paths';
import { usePoll } from '../../api/poll';
import type { Fragment, Ledger } from '../../api/types';
import { useRights } from '../../session/rights';
import { command } from '../../text/command';
import { bytes, count } from '../../text/format';
import { CopyAs } from '../../ui/Copy';
import { Badge, Facts, Unknown } from '../../ui/stats';
import { Choice, Onward } from '../../ui/lists';
import { Page, Section } from '../../ui/Page';
import { NotGranted, Shown } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { Table } from '../../ui/Table';
import { TABS } from './Cluster';

// A list of ledgers reads the metadata store, so it is asked for less often.
const EVERY_MS = 10_000;

const holders = (fragment?: Fragment) =>
  fragment?.slots.map((slot) => (slot.incarnation ? slot.bookie || `incarnation ${slot.incarnation}` : 'vacant')).join(', ');
const size = (l: Ledger) => (l.state === 'Closed' ? bytes(l.length_bytes) : <Unknown why="it is not closed" />);
const state = (l: Ledger) => (
  <>
    {l.state === 'InRecovery' ? 'in recovery' : l.state.toLowerCase()}{' '}
    {l.under_replicated && <Badge tone="warn">under-replicated</Badge>}
  </>
);

export function LedgerList({ topic, lacking }: { topic?: string; lacking?: boolean }) {
  const opens = useRights('/').may('describe');
  const path = withQuery('/ledgers', { topic, under_replicated: lacking, page_size: 50, page_token: useQuery().text('after') });
  const list = usePoll<{ ledgers: Ledger[]; next_page_token: string }>(path, { everyMs: EVERY_MS });
  return (
    <Shown of={list}>
      {({ ledgers, next_page_token }) => (
        <>
          <Table
            label="Ledgers"
            rows={ledgers}
            id={(l) => l.id}
            empty={next_page_token ? 'None on this page.' : lacking ? 'No under-replicated ledgers.' : 'No ledgers.'}
            columns={[
              {
                title: 'Ledger',
                cell: (l) =>
                  opens ? (
                    <Link href={`/ledgers/${l.id}`} aria-label={`Ledger ${l.id}`}>
                      {l.id}
                    </Link>
                  ) : (
                    l.id
                  ),
              },
              { title: 'State', cell: state },
              !topic && { title: 'Topic id', look: 'minor', cell: (l) => l.topic_id },
              { title: 'Segment', cell: (l) => l.segment },
              { title: 'Bookies', look: 'minor', cell: (l) => holders(l.fragments.at(-1)) },
              { title: 'Copies', look: 'number least', cell: (l) => l.write_quorum },
              { title: 'Size', look: 'number', cell: size },
            ]}
          />
          <Onward next={next_page_token} />
        </>
      )}
    </Shown>
  );
}

export function LedgersPage() {
  const rights = useRights('/');
  const lacking = useQuery().text('lacking') === 'true';
  const commands = () => ({ 'List them': command('ledger ls', [], { 'under-replicated': lacking }) });
  return (
    <Page title="Cluster" tabs={rights.may('list') ? TABS : []} actions={rights.may('list') && <CopyAs of={commands} />}>
      <Shown of={rights}>
        {() =>
          !rights.may('list') ? (
            <NotGranted role="view" scope="/" />
          ) : (
            <>
              <Choice
                label="Ledger filter"
                name="lacking"
                now={lacking ? 'true' : ''}
                choices={Object.entries({ '': 'All', true: 'Under-replicated' })}
              />
              <LedgerList lacking={lacking} />
            </>
          )
        }
      </Shown>
    </Page>
  );
}

export function LedgerPage({ id }: { id: string }) {
  const rights = useRights('/');
  const ledger = usePoll<Ledger>(rights.may('describe') && `/ledgers/${encodeURIComponent(id)}`, { everyMs: EVERY_MS });
  const body = (l: Ledger) => (
    <>
      <div class="card">
        <Facts
          of={{
            State: state(l),
            Size: size(l),
            Entries: l.state === 'Closed' && count((l.last_entry ?? -1) + 1),
            Copies: `${l.write_quorum} of each entry over ${l.ensemble_size} bookies; acknowledged after ${l.ack_quorum}`,
            Of: `topic ${l.topic_id}, segment ${l.segment}, epoch ${l.epoch}`,
          }}
        />
      </div>
      <Section title="Fragments">
        <Table
          label="Fragments"
          rows={l.fragments}
          id={(f) => f.first_entry}
          columns={[
            { title: 'From entry', look: 'tight', cell: (f) => f.first_entry },
            { title: 'Bookies', look: 'words', cell: holders },
          ]}
        />
      </Section>
    </>
  );
  return (
    <Page
      title={`Ledger ${id}`}
      crumbs={[
        { label: 'Cluster', href: '/cluster' },
        { label: 'Ledgers', href: '/ledgers' },
      ]}
      actions={ledger.data && <CopyAs of={() => ({ 'Describe it': command('ledger describe', [id]) })} />}
    >
      <Shown of={rights}>
        {() => (rights.may('describe') ? <Shown of={ledger}>{body}</Shown> : <NotGranted role="view" scope="/" />)}
      </Shown>
    </Page>
  );
}

import { withQuery } from '../api/paths';
import { usePoll } from '../api/poll';
import type { Lags } from '../api/types';
import { plural } from '../text/format';
import { SPANS } from '../ui/LagChart';
import { Silent } from '../ui/stats';
import { Choice, Filter, Pager } from '../ui/lists';
import { Page } from '../ui/Page';
import { Shown } from '../ui/Problem';
import { useQuery } from '../ui/query';
import { Table } from '../ui/Table';
import { chartColumn, LAG, lagId } from './columns';

const ORDERS = {
  messages: 'LAG_ORDER_MESSAGES',
  bytes: 'LAG_ORDER_BYTES',
  age: 'LAG_ORDER_AGE',
  dead: 'LAG_ORDER_DEAD_LETTERS',
  name: '',
};
const SIZE = 25;

/** The time range of the charts, and the links that select it. */
export function useSpan() {
  const now = useQuery().oneOf('span', ['1h', '15m', '4h'] as const);
  return {
    ms: SPANS[now],
    choice: (
      <Choice label="Time range" name="span" now={now} choices={Object.entries({ '15m': '15 min', '1h': '1 h', '4h': '4 h' })} />
    ),
  };
}

export function Subscriptions() {
  const query = useQuery();
  const span = useSpan();
  const lags = useLags({ contains: query.text('q').trim(), course_ms: span.ms });
  return (
    <Page title="Subscriptions">
      <div class="toolbar">
        <Filter label="Filter by topic or name" />
        <p class="sums">
          <strong aria-live="polite">{lags.data && plural(lags.data.total, 'subscription')}</strong>
        </p>
        {span.choice}
      </div>
      <Shown of={lags}>
        {(lags) => (
          <LagTable
            lags={lags}
            empty={query.text('q') ? 'No subscriptions match the filter.' : 'There are no subscriptions that you can view.'}
          />
        )}
      </Shown>
    </Page>
  );
}

const useSort = () => useQuery().oneOf('sort', ['messages', 'bytes', 'age', 'dead', 'name'] as const);

export function useLags(of: { contains?: string; topic?: string; course_ms: number }) {
  const [order, skip] = [ORDERS[useSort()], useQuery().number('at')];
  return usePoll<Lags>(withQuery('/console/lag', { ...of, order, skip, page_size: SIZE }), { keep: true });
}

export function LagTable({ lags, ofOneTopic, empty }: { lags: Lags; ofOneTopic?: boolean; empty: string }) {
  const query = useQuery();
  const sort = useSort();
  const by = (name: typeof sort) => ({
    sort: { href: query.link({ sort: name, at: '' }), now: sort === name, rising: name === 'name' },
  });
  const trend =
    sort === 'age'
      ? chartColumn(lags, 'age_ms', 'Age trend')
      : sort === 'bytes'
        ? chartColumn(lags, 'bytes', 'Size trend')
        : chartColumn(lags, 'messages', 'Lag trend');
  const columns = [
    { ...(ofOneTopic ? LAG.name : LAG.fullName), ...by('name') },
    LAG.type,
    LAG.consumers,
    LAG.settled,
    { ...LAG.messages, ...by('messages') },
    { ...LAG.bytes, ...by('bytes') },
    { ...LAG.age, ...by('age') },
    { ...LAG.dead, ...by('dead') },
    trend,
  ];
  return (
    <>
      <Silent brokers={lags.silent_brokers} />
      <Table label="Subscriptions" columns={columns} rows={lags.subscriptions} id={lagId} empty={empty} />
      <Pager total={lags.total} size={SIZE} />
    </>
  );
}

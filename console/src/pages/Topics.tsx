import { useLocation } from 'wouter-preact';
import { get, post } from '../api/call';
import { topicPath, withQuery } from '../api/paths';
import { useAsk } from '../api/poll';
import type { Activities } from '../api/types';
import { need, useRights } from '../session/rights';
import { useSession } from '../session/session';
import { bytes, count, plural } from '../text/format';
import { Change } from '../ui/Change';
import { Field, type Form } from '../ui/Field';
import { flow, known, Silent } from '../ui/stats';
import { Filter } from '../ui/lists';
import { LongTable } from '../ui/LongTable';
import { Page } from '../ui/Page';
import { Empty, Shown } from '../ui/Problem';
import { useQuery } from '../ui/query';
import { TOPIC } from './columns';

const ORDERS = { name: '', rate: 'TOPIC_ORDER_RATE', backlog: 'TOPIC_ORDER_BACKLOG', size: 'TOPIC_ORDER_SIZE' };
// One call covers the window and a step to each side, whatever the number of topics.
const STEP = 50;

export function Topics() {
  const query = useQuery();
  const sort = query.oneOf('sort', ['name', 'rate', 'backlog', 'size'] as const);
  const [contains, at] = [query.text('q').trim(), query.number('at')];
  const skip = Math.max(0, (Math.floor(at / STEP) - 1) * STEP);
  const path = withQuery('/console/topics', { contains, order: ORDERS[sort], skip, page_size: 4 * STEP });
  const list = useAsk(path, async (signal) => ({ ...(await get<Activities>(path, signal)), skip }), { keep: true });
  const by = (name: typeof sort) => ({
    sort: { href: query.link({ sort: name, at: '' }), now: sort === name, rising: name === 'name' },
  });
  const columns = [
    { ...TOPIC.name, ...by('name') },
    TOPIC.segments,
    TOPIC.subscriptions,
    { ...TOPIC.rate, ...by('rate') },
    TOPIC.bytesRate,
    TOPIC.settled,
    { ...TOPIC.backlog, ...by('backlog') },
    { ...TOPIC.size, ...by('size') },
  ];
  const sum = list.data?.sum;
  return (
    <Page title="Topics" actions={<CreateTopic />}>
      <div class="toolbar">
        <Filter label="Filter by name" />
        {list.data && (
          <p class="sums">
            <strong aria-live="polite">{plural(list.data.total, 'topic')}</strong>
            {sum && list.data.total > 0 && (
              <>
                <span>{flow(sum, sum.published_messages_per_s)} published</span>
                <span>{known(sum, sum.backlog_messages, count)} in backlog</span>
                <span>{known(sum, sum.stored_bytes, bytes)} stored</span>
              </>
            )}
          </p>
        )}
      </div>
      <Shown of={list}>
        {({ topics, total, skip, silent_brokers }) => (
          <>
            <Silent brokers={silent_brokers} />
            {total === 0 ? (
              <Empty>{contains ? 'No topics match the filter.' : 'There are no topics that you can view.'}</Empty>
            ) : (
              <LongTable
                label="Topics"
                columns={columns}
                total={total}
                rows={topics}
                skip={skip}
                id={(t) => t.name}
                at={at}
                moved={(at) => query.replace({ at: at || '' })}
              />
            )}
          </>
        )}
      </Shown>
    </Page>
  );
}

function CreateTopic() {
  const [, navigate] = useLocation();
  const { me } = useSession();
  const cluster = useRights('/');
  const hasTopics = (scope: string) => !scope.includes(':') && scope.split('/').length <= 3;
  const managed = me.grants.find(({ role, scope }) => ['declare', 'manage', 'admin'].includes(role) && hasTopics(scope))?.scope;
  const own = useRights(managed);
  if (!cluster.mayChange('create') && !own.mayChange('create')) return null;
  const start =
    cluster.may('create') || !managed
      ? 'public/default/'
      : managed.split('/').length < 3
        ? `${managed}/`
        : managed.replaceAll(/[*?]/g, '');
  async function create(form: Form) {
    const typed = form.text('name').trim();
    const name = typed.includes('/') ? typed : `public/default/${typed}`;
    await need('create', name);
    await post('/topics', { name, segments: Number(form.text('segments')) });
    navigate(topicPath(name));
    return `Created ${name}.`;
  }
  return (
    <Change label="Create a topic" title="Create a topic" verb="Create" run={create}>
      <Field label="Name" hint="TENANT/NAMESPACE/TOPIC">
        <input name="name" required defaultValue={start} />
      </Field>
      <Field label="Segments" hint="Like partitions: each segment is an ordered log for an equal share of the keys.">
        <input name="segments" type="number" min={1} required defaultValue="1" />
      </Field>
    </Change>
  );
}

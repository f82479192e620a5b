import { Link, useLocation } from 'wouter-preact';
import { post } from '../../api/call';
import { subscriptionPath, topicPath, withQuery } from '../../api/paths';
import { usePoll } from '../../api/poll';
import type { SegmentPlace, SegmentState, Topic } from '../../api/types';
import type { Rights } from '../../session/rights';
import { bytes, count } from '../../text/format';
import { Change } from '../../ui/Change';
import { SPANS } from '../../ui/LagChart';
import { Field, type Form, options } from '../../ui/Field';
import { Badge, Unknown } from '../../ui/stats';
import { Section } from '../../ui/Page';
import { Shown } from '../../ui/Problem';
import { type Columns, Table } from '../../ui/Table';
import { ActivityStats } from '../columns';
import { saveSettings, SettingsFields } from '../subscription/SettingsFields';
import { LagTable, useLags } from '../Subscriptions';
import { useActivity } from './useActivity';

/** Without `found` the reader may only look the topic up. */
export function Summary({ topic, found, rights }: { topic: string; found?: Topic; rights: Rights }) {
  const lags = useLags({ topic, course_ms: SPANS['1h'] });
  const places = usePoll<{ segments: SegmentPlace[] }>(`${topicPath(topic)}/location`);
  const own = useActivity(found?.name);
  return (
    <>
      {own && <ActivityStats of={own} scheduled={found?.scheduled_messages} />}
      <Section title="Subscriptions" actions={rights.mayChange('subscribe') && <CreateSubscription topic={topic} />}>
        <Shown of={lags}>
          {(lags) => (
            <LagTable
              lags={lags}
              ofOneTopic
              empty={found ? 'This topic has no subscriptions.' : 'There are no subscriptions that you can view.'}
            />
          )}
        </Shown>
      </Section>
      <Section
        title="Segments"
        actions={
          hasOpenTransaction(found) && (
            <Link href={withQuery('/transactions', { scope: topic })}>Open transactions of this topic</Link>
          )
        }
      >
        <Shown of={places}>
          {({ segments }) => (
            <Table label="Segments" rows={segments} id={(s) => s.segment} columns={columns(topic, found, rights)} />
          )}
        </Shown>
      </Section>
    </>
  );
}

const hasStatistics = (state?: SegmentState) => state?.loaded || state?.summarized;

const hasOpenTransaction = (found?: Topic) =>
  found?.segments.some((s) => s.loaded && (s.stable_offset ?? s.next_offset) < s.next_offset);

function columns(topic: string, found: Topic | undefined, rights: Rights): Columns<SegmentPlace> {
  const states = new Map(found?.segments.map((state) => [state.segment, state]));
  const stat = (title: string, look: string, write: (state: SegmentState) => string) =>
    found && {
      title,
      look: `number ${look}`,
      cell: ({ segment }: SegmentPlace) => (hasStatistics(states.get(segment)) ? write(states.get(segment)!) : <Unknown />),
    };
  const link = (segment: number) => withQuery(`${topicPath(topic)}/messages`, { segment });
  return [
    {
      title: 'Segment',
      cell: ({ segment }) =>
        rights.may('consume') ? (
          <Link href={link(segment)} aria-label={`Messages of segment ${segment}`}>
            {segment}
          </Link>
        ) : (
          segment
        ),
    },
    {
      title: 'Owner',
      cell: ({ broker, placed, address }) => (
        <span title={address}>
          {broker || <span class="quiet">no owner yet</span>}
          {placed && placed !== broker && <span class="quiet"> → {placed}</span>}
        </span>
      ),
    },
    found && {
      title: 'State',
      look: 'minor',
      cell: ({ segment }) => (states.get(segment)?.loaded ? <Badge tone="good">loaded</Badge> : <Badge>not loaded</Badge>),
    },
    { title: 'Bundle', look: 'number least', cell: (place) => place.bundle },
    stat('First offset', 'minor', (s) => String(s.first_offset)),
    hasOpenTransaction(found) && stat('Stable offset', 'minor', (s) => String(s.stable_offset ?? s.next_offset)),
    stat('Next offset', '', (s) => String(s.next_offset)),
    found?.segments.some((s) => s.compacted_to) && stat('Compacted to', 'minor', (s) => String(s.compacted_to)),
    stat('Ledgers', 'minor', (s) => count(s.ledgers)),
    stat('Size', '', (s) => bytes(s.stored_bytes)),
  ];
}

const TYPES = { SHARED: 'shared', KEY_SHARED: 'key-shared', FAILOVER: 'failover', EXCLUSIVE: 'exclusive' };

function CreateSubscription({ topic }: { topic: string }) {
  const [, navigate] = useLocation();
  async function create(form: Form) {
    const name = form.text('name').trim();
    await saveSettings(form, undefined, ({ settings, queue }) =>
      post(`${topicPath(topic)}/subscriptions`, {
        name,
        start: `SUBSCRIPTION_START_${form.text('start')}`,
        settings: { ...settings, type: `SUBSCRIPTION_TYPE_${form.text('type')}` },
        queue,
      }),
    );
    navigate(subscriptionPath(topic, name));
    return `Created the subscription ${name}.`;
  }
  return (
    <Change label="Create a subscription" title="Create a subscription" verb="Create" small run={create}>
      <Field label="Name">
        <input name="name" required />
      </Field>
      <div class="fields">
        <Field label="Type" hint="Cannot be changed later." wide>
          <select name="type">{options(TYPES)}</select>
        </Field>
        <Field label="Start position" wide>
          <select name="start">{options({ LATEST: 'the latest', EARLIEST: 'the earliest' })}</select>
        </Field>
      </div>
      <SettingsFields />
    </Change>
  );
}

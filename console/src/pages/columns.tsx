// Columns and statistics that several pages show of topics and subscriptions.
import { Link } from 'wouter-preact';
import { subscriptionPath, topicPath } from '../api/paths';
import type { Lags, SubscriptionLag, TopicActivity } from '../api/types';
import { bytes, count, plural, span, typeOf } from '../text/format';
import { dueMessages, unreported } from '../text/health';
import { type Measure, Spark } from '../ui/LagChart';
import { Badge, Stats, flow, known, TopicName } from '../ui/stats';
import type { Column } from '../ui/Table';

const bytesPerSecond = (n: number) => `${bytes(n)}/s`;

export const TOPIC = {
  name: {
    title: 'Topic',
    look: 'main',
    cell: (t) => (
      <Link href={topicPath(t.name)}>
        <TopicName name={t.name} />
      </Link>
    ),
  },
  segments: {
    title: 'Segments',
    look: 'number least',
    cell: (t) =>
      unreported(t) ? (
        <span class="quiet">
          {t.segments - unreported(t)} of {t.segments} reported
        </span>
      ) : (
        count(t.segments)
      ),
  },
  subscriptions: {
    title: 'Subscriptions',
    look: 'number least',
    cell: (t) => <span class={t.subscriptions ? '' : 'quiet'}>{count(t.subscriptions)}</span>,
  },
  rate: { title: 'Published', look: 'number', cell: (t) => flow(t, t.published_messages_per_s) },
  bytesRate: { title: 'Throughput', look: 'number least', cell: (t) => flow(t, t.published_bytes_per_s, bytesPerSecond) },
  settled: { title: 'Acked', look: 'number minor', cell: (t) => flow(t, t.settled_messages_per_s) },
  backlog: { title: 'Backlog', look: 'number', cell: (t) => known(t, t.backlog_messages) },
  size: { title: 'Size', look: 'number', cell: (t) => known(t, t.stored_bytes, bytes) },
} satisfies Record<string, Column<TopicActivity>>;

export const lagId = (s: SubscriptionLag) => `${s.topic}:${s.name}`;

function deadLetters(s: SubscriptionLag) {
  if (!s.dead_letters) return known(s, s.dead_letters);
  return (
    <Link href={`${subscriptionPath(s.topic, s.name)}/dead-letters`} aria-label={`${s.dead_letters} dead letters of ${s.name}`}>
      <Badge tone="warn">{count(s.dead_letters)}</Badge>
    </Link>
  );
}

export const LAG = {
  fullName: {
    title: 'Subscription',
    look: 'main',
    cell: (s) => (
      <Link href={subscriptionPath(s.topic, s.name)}>
        <TopicName name={lagId(s)} />
      </Link>
    ),
  },
  name: {
    title: 'Subscription',
    look: 'main',
    cell: (s) => (
      <Link href={subscriptionPath(s.topic, s.name)}>
        <TopicName name={s.name} />
      </Link>
    ),
  },
  type: {
    title: 'Type',
    look: 'least',
    cell: (s) => <span class="quiet">{s.kafka_group ? 'Kafka group' : typeOf(s.type)}</span>,
  },
  consumers: { title: 'Consumers', look: 'number least', cell: (s) => known(s, s.consumers) },
  settled: { title: 'Acked', look: 'number least', cell: (s) => flow(s, s.settled_messages_per_s) },
  messages: { title: 'Lag', look: 'number', cell: (s) => known(s, dueMessages(s.lag)) },
  bytes: { title: 'Bytes', look: 'number minor', cell: (s) => known(s, s.lag?.bytes, bytes) },
  age: { title: 'Age', look: 'number', cell: (s) => known(s, s.lag?.age_ms, span) },
  dead: { title: 'Dead letters', look: 'number minor', cell: deadLetters },
} satisfies Record<string, Column<SubscriptionLag>>;

export const chartColumn = (lags: Lags, measure: Measure = 'messages', title = 'Last hour'): Column<SubscriptionLag> => ({
  title,
  look: 'spark minor',
  cell: (s) => <Spark of={s} lags={lags} measure={measure} />,
});

export const ActivityStats = ({ of: t, scheduled }: { of: TopicActivity; scheduled?: number }) => (
  <Stats
    of={[
      {
        label: 'Published',
        value: flow(t, t.published_messages_per_s),
        note: flow(t, t.published_bytes_per_s, bytesPerSecond),
      },
      {
        label: 'Acked',
        value: flow(t, t.settled_messages_per_s),
        note: `by ${plural(t.subscriptions, 'subscription')}`,
      },
      { label: 'Backlog', value: known(t, t.backlog_messages), note: 'unacknowledged messages' },
      scheduled !== undefined && { label: 'Scheduled', value: count(scheduled), note: 'enter the topic when due' },
      { label: 'Stored', value: known(t, t.stored_bytes, bytes), note: <>{known(t, t.stored_messages)} messages</> },
      {
        label: 'Segments',
        value: count(t.segments),
        note: unreported(t) ? `${count(unreported(t))} not reported yet` : `${count(t.segments_loaded)} loaded`,
      },
    ]}
  />
);

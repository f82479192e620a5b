import { Link } from 'wouter-preact';
import { post } from '../../api/call';
import { mirrorPath, scopePath, topicPath } from '../../api/paths';
import { useAsk, usePoll } from '../../api/poll';
import { useRights } from '../../session/rights';
import { command } from '../../text/command';
import { bytes, count, sentence, span } from '../../text/format';
import { CopyAs, Snippet } from '../../ui/Copy';
import { Filter, Pager } from '../../ui/lists';
import { Page, Section } from '../../ui/Page';
import { NotGranted, Shown } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { Badge, Facts, Stats, Time, Unknown } from '../../ui/stats';
import { type Columns, Table } from '../../ui/Table';
import type { Mirror, MirrorGroup, MirrorProblem, MirrorTopic, TailTopic } from './api';
import { hasLag, State } from './Mirrors';
import { nextStep, nextStepOfPair } from './nextStep';

/** Each call asks the source. */
const EVERY_MS = 5000;
const PAGE_SIZE = 50;
const HOLD_MS = 86_400_000;

const PROBLEMS: Columns<MirrorProblem> = [
  { title: 'Severity', cell: (p) => (p.blocking ? <Badge tone="bad">blocking</Badge> : <Badge tone="warn">warning</Badge>) },
  { title: 'About', look: 'words', cell: (p) => `${p.kind} ${p.name}` },
  { title: 'Problem', look: 'words', cell: (p) => p.message },
];
const GROUPS: Columns<MirrorGroup> = [
  { title: 'Group', look: 'words', cell: (g) => g.name },
  { title: 'At the source', cell: (g) => g.active && <Badge tone={g.released_at_ms ? 'warn' : undefined}>active</Badge> },
  { title: 'Released', cell: (g) => (g.released_at_ms ? <Time ms={g.released_at_ms} /> : <span class="quiet">not yet</span>) },
];
const TAILS: Columns<TailTopic> = [
  { title: 'Topic', look: 'words', cell: (t) => t.topic },
  { title: 'Saved in', look: 'words', cell: (t) => <Link href={topicPath(t.saved_in)}>{t.saved_in}</Link> },
  { title: 'Messages', look: 'number', cell: (t) => count(t.messages) },
  { title: 'Republished', look: 'number minor', cell: (t) => count(t.republished) },
];

export function MirrorPage({ name }: { name: string }) {
  const rights = useRights('/');
  const operates = rights.may('operate');
  const described = usePoll<Mirror>(operates && mirrorPath(name), { everyMs: EVERY_MS });
  const commands = () => ({
    'Show its status': command('mirror status', [name]),
    'Check it': command('mirror check', [name]),
    'Preview the promotion': command('mirror promote', [name], { force: !!described.data?.spec.geminga, 'dry-run': true }),
  });
  return (
    <Page
      title={name}
      crumbs={[{ label: 'Mirrors', href: '/mirrors' }]}
      beside={described.data && <State of={described.data.state} />}
      actions={described.data && <CopyAs of={commands} />}
    >
      <Shown of={rights}>
        {() =>
          operates ? <Shown of={described}>{(mirror) => <Status {...mirror} />}</Shown> : <NotGranted role="admin" scope="/" />
        }
      </Shown>
    </Page>
  );
}

function Status(m: Mirror) {
  const isPair = !!m.spec.geminga;
  const step = isPair ? nextStepOfPair(m) : nextStep(m);
  return (
    <>
      {m.error && <p class="callout bad">{sentence(m.error)}</p>}
      {m.waiting_for && <p class="callout warn">{sentence(`waiting for ${m.waiting_for}`)}</p>}
      {hasLag(m) && (
        <Stats
          of={[
            { label: 'Lag', value: span(m.lag_ms), note: 'behind the source' },
            { label: 'To copy', value: toCopy(m.topics, m.lag_offsets), note: 'offsets' },
            { label: 'Standby topics', value: count(m.standby_topics) },
            ...(isPair ? [] : [{ label: 'Promoted topics', value: count(m.promoted_topics) }]),
          ]}
        />
      )}
      {m.problems.length > 0 && (
        <Section title="Problems">
          <Table label="Problems" rows={m.problems} id={(p) => m.problems.indexOf(p)} columns={PROBLEMS} />
        </Section>
      )}
      <Section title="Next step">
        <div class="card stack">
          <Snippet title={step.title} text={step.command} />
          <p>{step.advice}</p>
        </div>
      </Section>
      {isPair && <Tails name={m.name} />}
      {hasLag(m) && <Topics {...m} />}
      {!isPair && (
        <Section title="Groups">
          <Table
            label="Groups"
            rows={m.groups}
            id={(g) => g.name}
            columns={GROUPS}
            empty="The source has reported no group with offsets in standby topics."
          />
        </Section>
      )}
      <Settings {...m} />
    </>
  );
}

function Tails({ name }: { name: string }) {
  const path = `${mirrorPath(name)}/tail`;
  const tails = useAsk(path, (signal) => post<{ tails: TailTopic[] }>(path, {}, signal), { everyMs: EVERY_MS }).data?.tails;
  if (!tails?.length) return null;
  const commands = () => ({
    'Print them': command('mirror tail', [name], { print: true }),
    'Publish them again': command('mirror tail', [name], { republish: true }),
  });
  return (
    <Section title="Saved by a fail-back" actions={<CopyAs of={commands} />}>
      <Table label="Saved by a fail-back" rows={tails} id={(t) => t.topic} columns={TAILS} />
    </Section>
  );
}

/** A partition whose end is unknown must not look copied. */
function toCopy(topics: MirrorTopic[], offsets: number) {
  const isKnown = ({ state, partitions }: MirrorTopic) =>
    state === 'MIRROR_STATE_PROMOTED' ||
    (partitions.length > 0 && partitions.every((one) => one.end !== undefined && one.source_end !== undefined));
  return topics.every(isKnown) ? count(offsets) : <Unknown why="the source or the copy did not answer" />;
}

function Topics({ topics, spec }: Mirror) {
  const query = useQuery();
  const [text, at] = [query.text('q'), query.number('at')];
  const found = topics.filter((t) => t.name.includes(text)).sort((a, b) => Number(!a.error) - Number(!b.error));
  return (
    <Section title="Topics" actions={<Filter label="Filter by name" />}>
      <Table
        label="Topics"
        rows={found.slice(at, at + PAGE_SIZE)}
        id={(t) => t.name}
        empty={topics.length ? 'No topic matches.' : 'No topic is copied yet.'}
        columns={[
          {
            title: 'Topic',
            look: 'words',
            // A hidden topic has no page.
            cell: (t) =>
              t.name.includes('$') ? (
                t.name
              ) : (
                <Link href={topicPath(spec.kafka ? `${spec.kafka.namespace}/${t.name}` : t.name)}>{t.name}</Link>
              ),
          },
          { title: 'State', cell: (t) => <State of={t.state} /> },
          found.some((t) => t.error) && { title: 'Error', look: 'words', cell: (t) => t.error },
          { title: 'Partitions', look: 'number minor', cell: (t) => t.partitions.length > 0 && count(t.partitions.length) },
          { title: 'To copy', look: 'number', cell: (t) => toCopy([t], t.lag_offsets) },
        ]}
      />
      <Pager total={found.length} size={PAGE_SIZE} />
    </Section>
  );
}

const Settings = ({ spec: { kafka, geminga, bytes_per_second }, created_at_ms }: Mirror) => (
  <Section title="Settings">
    <div class="card">
      <Facts
        of={{
          ...(kafka && {
            Source: kafka.bootstrap_servers.join(', '),
            Security: [kafka.tls ? 'TLS' : 'no TLS', kafka.sasl_mechanism].filter(Boolean).join(', '),
            'Schema registry': kafka.schema_registry_url || undefined,
            'Selected topics': kafka.topics.join(', ') || 'all',
            'Excluded topics': kafka.exclude_topics.join(', ') || undefined,
            Namespace: <Link href={scopePath(kafka.namespace)}>{kafka.namespace}</Link>,
          }),
          ...(geminga && {
            'Other cluster': geminga.urls.join(', '),
            Namespaces: geminga.namespaces.join(', '),
            'Uncopied messages are kept for': span(geminga.hold_ms ?? HOLD_MS),
          }),
          Bandwidth: bytes_per_second ? `${bytes(bytes_per_second)}/s` : 'unlimited',
          Created: <Time ms={created_at_ms} />,
        }}
      />
    </div>
  </Section>
);

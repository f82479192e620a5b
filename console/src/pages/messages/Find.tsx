import { useState } from 'preact/hooks';
import { Link } from 'wouter-preact';
import { findPage, messagePath, searchPath } from '../../api/paths';
import { decodedInLine } from '../../text/body';
import { command } from '../../text/command';
import { bytes, count, plural, segmentName, SPANS } from '../../text/format';
import { CopyAs } from '../../ui/Copy';
import { Field, type Form, options, submitted } from '../../ui/Field';
import { Page } from '../../ui/Page';
import { Empty, Problem } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { Progress, Time } from '../../ui/stats';
import { Table } from '../../ui/Table';
import { TenantList } from '../Tenants';
import { useSearch } from './useSearch';

const CONDITIONS = { text: 'Text', key: 'Key', trace_id: 'Trace id', header: 'Header', header_value: 'Header value' };
const PERIODS = { '': 'At any time', '1h': 'In the last hour', '24h': 'In the last day', '168h': 'In the last week' };
const LINE_MAX = 100;

export const Find = () => (
  <Page title="Find a message">
    <p class="quiet">A search covers the topics of one namespace. Choose a namespace.</p>
    <TenantList pageOf={findPage} />
  </Page>
);

export function FindInNamespace({ namespace }: { namespace: string }) {
  const query = useQuery();
  const [searches, setSearches] = useState(0);
  const names = Object.keys(CONDITIONS);
  const conditions: Record<string, string> = Object.fromEntries(names.filter(query.text).map((name) => [name, query.text(name)]));
  const period = query.oneOf('period', Object.keys(PERIODS));
  const [key, hasCondition] = [JSON.stringify([namespace, conditions, period]), names.some(query.text)];
  function search(form: Form): void {
    query.go(Object.fromEntries([...names, 'period'].map((name) => [name, form.text(name)])));
    setSearches(searches + 1);
  }
  const { text, header, header_value } = conditions;
  const commands = () => ({
    Search: command('message find', text ? [text] : [], {
      namespace,
      key: conditions.key,
      header: header_value ? `${header}=${header_value}` : header,
      'trace-id': conditions.trace_id,
      since: period && `${period}-ago`,
    }),
  });
  return (
    <Page
      title={namespace}
      crumbs={[{ label: 'Find a message', href: '/find' }]}
      actions={hasCondition && <CopyAs of={commands} />}
    >
      <form key={key} class="card fields" role="search" aria-label="Messages" onSubmit={submitted(search)}>
        {Object.entries(CONDITIONS).map(([name, label]) => (
          <Field label={label} wide>
            <input name={name} defaultValue={query.text(name)} />
          </Field>
        ))}
        <Field label="Published">
          <select name="period">{options(PERIODS, period)}</select>
        </Field>
        <button class="primary">Search</button>
      </form>
      {hasCondition ? (
        <Results
          key={`${key} ${searches}`}
          namespace={namespace}
          conditions={{ ...conditions, since_ms: period ? Date.now() - parseInt(period) * SPANS.h : undefined }}
        />
      ) : (
        <Empty>Enter a text, key, trace id or header. The search covers the topics that you may consume.</Empty>
      )}
    </Page>
  );
}

function Results({ namespace, conditions }: { namespace: string; conditions: object }) {
  const { found, busy, failure, resume, stop } = useSearch(searchPath(namespace), conditions);
  const isFinished = found?.next_page_token === '';
  return (
    <>
      <p class="sums" aria-live="polite">
        {found && (
          <>
            <strong>{plural(found.messages.length, 'match', 'matches')}</strong>
            <Progress label="Searched topics" done={isFinished ? 1 : found.searched_topics / found.topics}>
              {count(found.searched_topics)} of {plural(Math.max(found.topics, found.searched_topics), 'topic')}
            </Progress>
            <span>
              {plural(found.searched_messages, 'message')} searched ({bytes(found.searched_bytes)})
            </span>
          </>
        )}
        <span>{busy ? 'searching…' : isFinished ? 'finished' : 'not finished'}</span>
        {!isFinished && (
          <button class="small" onClick={busy ? stop : resume}>
            {busy ? 'Stop' : 'Continue'}
          </button>
        )}
      </p>
      <Problem failure={failure} />
      {found && found.gaps.length > 0 && (
        <ul class="callout warn">
          {found.gaps.map(({ topic, segment, cause }) => (
            <li>{`Not searched in ${topic}, segment ${segment}: ${cause}`}</li>
          ))}
        </ul>
      )}
      {found && (
        <Table
          label="Matches"
          rows={found.messages
            .map(({ message, ...at }) => ({ ...message, ...at }))
            .toSorted((a, b) => a.publish_time_ms - b.publish_time_ms)}
          id={(m) => `${m.topic} ${m.segment}:${m.offset}`}
          empty={isFinished ? 'No stored message matches.' : 'Nothing so far.'}
          columns={[
            {
              title: 'Message',
              look: 'words',
              cell: (m) => (
                <Link
                  href={messagePath(m.topic, m.segment, m.offset)}
                >{`${m.topic.split('/')[2]} ${segmentName(m.segment)}:${m.offset}`}</Link>
              ),
            },
            { title: 'Published', look: 'minor', cell: (m) => <Time ms={m.publish_time_ms} /> },
            {
              title: 'Key',
              look: 'words minor',
              cell: (m) => <code>{decodedInLine(m.key ?? '', m.decoded_key, m.cut).slice(0, LINE_MAX)}</code>,
            },
            {
              title: 'Value',
              look: 'words',
              cell: (m) => <code>{decodedInLine(m.value ?? '', m.decoded_value, m.cut).slice(0, LINE_MAX)}</code>,
            },
          ]}
        />
      )}
    </>
  );
}

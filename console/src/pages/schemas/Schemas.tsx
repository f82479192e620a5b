import { registryPath, schemasPage, withQuery } from '../../api/paths';
import { usePoll } from '../../api/poll';
import type { SchemaVersions } from '../../api/types';
import { useRights } from '../../session/rights';
import { useSession } from '../../session/session';
import { command } from '../../text/command';
import { CopyAs, Snippet } from '../../ui/Copy';
import { Filter, Onward } from '../../ui/lists';
import { Page } from '../../ui/Page';
import { Empty, NotGranted, Shown } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { TenantList } from '../Tenants';
import { PAGE_SIZE, Subject, VersionTable } from './Subject';

export const Schemas = () => (
  <Page title="Schemas">
    <p class="quiet">Each namespace has a schema registry. Choose a namespace.</p>
    <TenantList pageOf={schemasPage} />
  </Page>
);

/** The subjects of a namespace; or, as the query says, one subject or the versions that have one schema. */
export function NamespaceSchemas({ namespace }: { namespace: string }) {
  const [query, rights, { me }] = [useQuery(), useRights(namespace), useSession()];
  const [subject, id] = [query.text('subject'), query.number('id')];
  const mayRead = rights.may('lookup') || me.grants.some(({ scope }) => scope.startsWith(`${namespace}/`));
  const crumbs = [{ label: 'Schemas', href: '/schemas' }];
  if (subject || id) crumbs.push({ label: namespace, href: schemasPage(namespace) });
  const commands = () => ({
    'List them': command('schema ls', subject ? [subject] : [], { namespace }),
    'Print it': !!subject && command('schema get', [subject], { namespace, version: query.number('version') || undefined }),
    'Add a version': command('schema add', [subject || 'SUBJECT', 'FILE'], { namespace }),
  });
  function body() {
    if (!mayRead) return <NotGranted role="view" scope={namespace} />;
    return subject ? (
      <Subject key={subject} namespace={namespace} subject={subject} />
    ) : (
      <Subjects namespace={namespace} id={id} />
    );
  }
  return (
    <Page title={subject || (id ? `Schema ${id}` : `Schemas of ${namespace}`)} crumbs={crumbs} actions={<CopyAs of={commands} />}>
      <Shown of={rights}>{body}</Shown>
    </Page>
  );
}

function Subjects({ namespace, id }: { namespace: string; id: number }) {
  const query = useQuery();
  const which = id ? { id, include_deleted: true } : { subject_prefix: query.text('q'), latest_only: true };
  const path = withQuery(registryPath(namespace), { ...which, page_size: PAGE_SIZE, page_token: query.text('after') });
  const list = usePoll<SchemaVersions>(path, { keep: true });
  return (
    <>
      {!id && (
        <div class="toolbar">
          <Filter label="Subjects that begin with" />
        </div>
      )}
      <Shown of={list}>
        {({ versions, next_page_token }) => (
          <>
            <VersionTable label="Subjects" namespace={namespace} versions={versions} />
            <Onward next={next_page_token} />
          </>
        )}
      </Shown>
    </>
  );
}

/** The subjects of a topic's keys and values. */
export function TopicSchemas({ namespace, name }: { namespace: string; name: string }) {
  const latest = (subject_prefix: string) =>
    withQuery(registryPath(namespace), { subject_prefix, latest_only: true, page_size: 1 });
  const subjects = [`${name}-key`, `${name}-value`];
  // A listing is not refused for a subject that does not exist. Of those with one prefix, the shortest comes first.
  const [keys, values] = [usePoll<SchemaVersions>(latest(`${name}-key`)), usePoll<SchemaVersions>(latest(`${name}-value`))];
  const both = keys.data && values.data && [...keys.data.versions, ...values.data.versions];
  return (
    <Shown of={{ data: both?.filter(({ subject }) => subjects.includes(subject)), failure: keys.failure ?? values.failure }}>
      {(versions) =>
        versions.length > 0 ? (
          <VersionTable label="Subjects" namespace={namespace} versions={versions} />
        ) : (
          <>
            <Empty>This topic has no schema.</Empty>
            <Snippet title="Register one" text={command('schema add', [`${name}-value`, 'FILE'], { namespace })} />
          </>
        )
      }
    </Shown>
  );
}

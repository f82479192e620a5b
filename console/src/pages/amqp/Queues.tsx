import { Link } from 'wouter-preact';
import { subscriptionPath } from '../../api/paths';
import { count } from '../../text/format';
import { Change } from '../../ui/Change';
import { Onward } from '../../ui/lists';
import { Shown } from '../../ui/Problem';
import { Table } from '../../ui/Table';
import { type Queue, remove, useList } from './api';
import { Arguments, BindingCount, flags } from './columns';

/** Empty for a queue whose broker has not counted it. */
const counted = (of: (queue: Queue) => number) => (queue: Queue) => typeof queue.ready === 'number' && count(of(queue));

export function Queues({ namespace, mayDelete }: { namespace: string; mayDelete: boolean }) {
  return (
    <Shown of={useList(namespace, 'queues')}>
      {({ queues, next_page_token }) => (
        <>
          <Table
            label="Queues"
            rows={queues}
            id={(q) => q.name}
            empty="No client has declared a queue here."
            columns={[
              {
                title: 'Queue',
                look: 'words',
                cell: (q) => (q.topic ? <Link href={subscriptionPath(q.topic, 'amqp')}>{q.name}</Link> : q.name),
              },
              { title: 'Flags', look: 'minor', cell: flags },
              { title: 'Arguments', look: 'least words', cell: (q) => <Arguments of={q.arguments} /> },
              queues.some((q) => q.effective_definition || q.policy) && {
                title: 'Policy',
                look: 'least words',
                cell: (q) => <Arguments of={q.effective_definition || q.policy} />,
              },
              { title: 'Ready', look: 'number', cell: counted((q) => q.ready ?? 0) },
              { title: 'Unacked', look: 'number minor', cell: counted((q) => q.unacked) },
              { title: 'Consumers', look: 'number minor', cell: counted((q) => q.consumers) },
              {
                title: 'Bindings',
                look: 'number',
                cell: (q) => <BindingCount namespace={namespace} of={q.bindings} filter={{ destination: q.name }} />,
              },
              mayDelete && {
                title: 'Actions',
                look: 'buttons',
                cell: (q) => !q.exclusive && <Delete namespace={namespace} name={q.name} />,
              },
            ]}
          />
          <Onward next={next_page_token} />
        </>
      )}
    </Shown>
  );
}

function Delete({ namespace, name }: { namespace: string; name: string }) {
  const run = () => remove(namespace, 'queues', { name }).then(() => `Deleted the queue ${name}.`);
  return (
    <Change label="Delete" title={`Delete the queue ${name}`} small danger typed={name} run={run}>
      <p>Its messages and bindings are deleted, and its consumers are cancelled.</p>
    </Change>
  );
}

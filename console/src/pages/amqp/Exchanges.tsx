import { post } from '../../api/call';
import { amqpPath } from '../../api/paths';
import { Change } from '../../ui/Change';
import { Field, type Form, options } from '../../ui/Field';
import { Onward } from '../../ui/lists';
import { Shown } from '../../ui/Problem';
import { Table } from '../../ui/Table';
import { remove, useList } from './api';
import { Arguments, BindingCount, flags } from './columns';

export function Exchanges({ namespace, mayDelete }: { namespace: string; mayDelete: boolean }) {
  return (
    <Shown of={useList(namespace, 'exchanges')}>
      {({ exchanges, next_page_token }) => (
        <>
          <Table
            label="Exchanges"
            rows={exchanges}
            id={(x) => x.name}
            columns={[
              { title: 'Exchange', look: 'words', cell: (x) => x.name || <span class="quiet">(default)</span> },
              { title: 'Type', cell: (x) => x.type },
              { title: 'Flags', look: 'minor', cell: flags },
              { title: 'Arguments', look: 'least words', cell: (x) => <Arguments of={x.arguments} /> },
              exchanges.some((x) => x.effective_definition || x.policy) && {
                title: 'Policy',
                look: 'least words',
                cell: (x) => <Arguments of={x.effective_definition || x.policy} />,
              },
              {
                title: 'Bindings',
                look: 'number',
                cell: (x) => x.name && <BindingCount namespace={namespace} of={x.bindings} filter={{ source: x.name }} />,
              },
              mayDelete && {
                title: 'Actions',
                look: 'buttons',
                cell: (x) => !x.built_in && <Delete namespace={namespace} name={x.name} />,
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
  const run = () => remove(namespace, 'exchanges', { name }).then(() => `Deleted the exchange ${name}.`);
  return (
    <Change label="Delete" title={`Delete the exchange ${name}`} small danger run={run}>
      <p>Its bindings are deleted too. A client that publishes to it gets an error.</p>
    </Change>
  );
}

export function AddExchange({ namespace }: { namespace: string }) {
  async function run(form: Form) {
    const name = form.text('name');
    await post(amqpPath(namespace, 'exchanges'), {
      name,
      type: form.text('type'),
      durable: true,
      arguments: form.text('arguments'),
    });
    return `Declared the exchange ${name}.`;
  }
  return (
    <Change label="Add an exchange" title="Add an exchange" verb="Add" run={run}>
      <Field label="Name">
        <input name="name" required />
      </Field>
      <Field label="Type">
        <select name="type">{options(['direct', 'fanout', 'topic', 'headers'])}</select>
      </Field>
      <Field label="Arguments" hint='A JSON object, such as {"alternate-exchange": "unrouted"}. The exchange is durable.'>
        <input name="arguments" />
      </Field>
    </Change>
  );
}

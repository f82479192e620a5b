import { Link } from 'wouter-preact';
import { post } from '../../api/call';
import { amqpPage, amqpPath } from '../../api/paths';
import { Change } from '../../ui/Change';
import { Field, type Form, options } from '../../ui/Field';
import { Onward } from '../../ui/lists';
import { Shown } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { Table } from '../../ui/Table';
import { type Binding, remove, useList } from './api';
import { Arguments } from './columns';

export function Bindings({ namespace, mayDelete }: { namespace: string; mayDelete: boolean }) {
  const query = useQuery();
  const [source, destination] = [query.text('source'), query.text('destination')];
  const list = useList(namespace, 'bindings', { source, destination });
  const from = (name: string) => <Link href={amqpPage(namespace, 'bindings', { source: name })}>{name}</Link>;
  const to = (name: string) => <Link href={amqpPage(namespace, 'bindings', { destination: name })}>{name}</Link>;
  return (
    <>
      {(source || destination) && (
        <p>
          Only bindings {[source && `from ${source}`, destination && `to ${destination}`].filter(Boolean).join(' ')}.{' '}
          <Link href={amqpPage(namespace, 'bindings')}>Show all</Link>
        </p>
      )}
      <Shown of={list}>
        {({ bindings, next_page_token }) => (
          <>
            <Table
              label="Bindings"
              rows={bindings}
              id={(b) => JSON.stringify(b)}
              empty="None. The default exchange reaches every queue by its name."
              columns={[
                { title: 'From exchange', look: 'words', cell: (b) => from(b.source) },
                { title: 'Routing key', look: 'words', cell: (b) => b.routing_key && <code>{b.routing_key}</code> },
                { title: 'Arguments', look: 'minor words', cell: (b) => <Arguments of={b.arguments} /> },
                { title: 'To', cell: (b) => (b.to_exchange ? 'exchange' : 'queue') },
                { title: 'Destination', look: 'words', cell: (b) => (b.to_exchange ? from : to)(b.destination) },
                mayDelete && { title: 'Actions', look: 'buttons', cell: (b) => <Unbind namespace={namespace} of={b} /> },
              ]}
            />
            <Onward next={next_page_token} />
          </>
        )}
      </Shown>
    </>
  );
}

function Unbind({ namespace, of }: { namespace: string; of: Binding }) {
  const what = `${of.destination} from ${of.source}`;
  const run = () => remove(namespace, 'bindings', of).then(() => `Unbound ${what}.`);
  return (
    <Change label="Unbind" title={`Unbind ${what}${of.routing_key && ` for ${of.routing_key}`}`} small danger run={run}>
      <p>New messages no longer take this route. Those that are in a queue stay there.</p>
    </Change>
  );
}

export function AddBinding({ namespace }: { namespace: string }) {
  async function run(form: Form) {
    const [source, destination] = [form.text('source'), form.text('destination')];
    const match = { routing_key: form.text('key'), arguments: form.text('arguments') };
    await post(amqpPath(namespace, 'bindings'), { source, destination, to_exchange: form.text('to') === 'exchange', ...match });
    return `Bound ${destination} to ${source}.`;
  }
  return (
    <Change label="Add a binding" title="Add a binding" verb="Add" run={run}>
      <Field label="From exchange">
        <input name="source" required />
      </Field>
      <Field label="To">
        <select name="to">{options(['queue', 'exchange'])}</select>
      </Field>
      <Field label="Destination">
        <input name="destination" required />
      </Field>
      <Field label="Routing key" hint="For a topic exchange, * is one word and # any number of words.">
        <input name="key" />
      </Field>
      <Field label="Arguments" hint='For a headers exchange: a JSON object, such as {"x-match": "any", "region": "eu"}.'>
        <input name="arguments" />
      </Field>
    </Change>
  );
}

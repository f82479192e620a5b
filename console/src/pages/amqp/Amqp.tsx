import { amqpPage } from '../../api/paths';
import { useRights } from '../../session/rights';
import { command } from '../../text/command';
import { CopyAs } from '../../ui/Copy';
import { Page } from '../../ui/Page';
import { NotGranted, Shown } from '../../ui/Problem';
import { TenantList } from '../Tenants';
import { AddBinding, Bindings } from './Bindings';
import { AddExchange, Exchanges } from './Exchanges';
import { Queues } from './Queues';

export const Amqp = () => (
  <Page title="Exchanges">
    <p class="quiet">Each namespace is a virtual host for AMQP (RabbitMQ) clients. Choose a namespace.</p>
    <TenantList pageOf={amqpPage} />
  </Page>
);

export function VirtualHost({ namespace, part }: { namespace: string; part?: string }) {
  const rights = useRights(namespace);
  const kind = part === 'queues' || part === 'bindings' ? part : 'exchanges';
  const mayDelete = rights.mayChange('delete');
  function body() {
    if (!rights.may('list')) return <NotGranted role="view" scope={namespace} />;
    if (kind === 'queues') return <Queues namespace={namespace} mayDelete={mayDelete} />;
    if (kind === 'bindings') return <Bindings namespace={namespace} mayDelete={mayDelete} />;
    return <Exchanges namespace={namespace} mayDelete={mayDelete} />;
  }
  const commands = () => ({
    'List them': command('amqp ls', [kind], { namespace }),
    "Import RabbitMQ's definitions": command('amqp import', ['definitions.json'], { namespace }),
  });
  return (
    <Page
      title={`Virtual host ${namespace}`}
      crumbs={[{ label: 'Exchanges', href: '/amqp' }]}
      tabs={[
        { label: 'Exchanges', href: amqpPage(namespace) },
        { label: 'Queues', href: amqpPage(namespace, 'queues') },
        { label: 'Bindings', href: amqpPage(namespace, 'bindings') },
      ]}
      actions={
        <>
          <CopyAs of={commands} />
          {rights.mayChange('create') && kind === 'exchanges' && <AddExchange namespace={namespace} />}
          {rights.mayChange('create') && kind === 'bindings' && <AddBinding namespace={namespace} />}
        </>
      }
    >
      <Shown of={rights}>{body}</Shown>
    </Page>
  );
}

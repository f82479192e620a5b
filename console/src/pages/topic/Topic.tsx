import { useLocation } from 'wouter-preact';
import { call, get } from '../../api/call';
import { namespaceOf, topicPath, withQuery } from '../../api/paths';
import { usePoll } from '../../api/poll';
import type { Policies, Topic } from '../../api/types';
import { type Rights, useRights } from '../../session/rights';
import { command } from '../../text/command';
import { sentence, word } from '../../text/format';
import { topicObject } from '../../text/objects';
import { Change } from '../../ui/Change';
import { CopyAs } from '../../ui/Copy';
import { Page } from '../../ui/Page';
import { Empty, NotGranted, Shown } from '../../ui/Problem';
import { Badge } from '../../ui/stats';
import { ClientTable } from '../clients/Clients';
import { MessagePage } from '../messages/Message';
import { Messages } from '../messages/Messages';
import { Publish } from '../messages/Publish';
import { Standby } from '../mirrors/Mirrors';
import { TopicSchemas } from '../schemas/Schemas';
import { HalfMessages } from './HalfMessages';
import { PoliciesPart } from './Policies';
import { Storage } from './Storage';
import { StrictPublish } from './StrictPublish';
import { Summary } from './Summary';

type Props = { topic: string; part?: string; segment?: string; offset?: string };

/** `kafka` or `pulsar`; undefined for key ranges. */
const partitionerOf = (topic?: Topic) => word(topic?.layout?.partitioner ?? '').replace('unspecified', '') || undefined;

export function TopicPage({ topic, part = '', segment, offset }: Props) {
  const rights = useRights(topic);
  const path = topicPath(topic);
  const describes = rights.may('describe');
  const described = usePoll<Topic>(describes && path);
  const namespace = namespaceOf(topic);
  const name = topic.slice(namespace.length + 1);
  const partitioner = partitionerOf(described.data);
  const mirror = described.data?.standby_mirror;
  const isCopy = described.data?.standby_namespace;
  const tab = (label: string, offered: boolean) =>
    offered && !described.failure && { label, href: `${path}/${label.toLowerCase().replace(' ', '-')}` };

  function body(found?: Topic) {
    if (!rights.may('lookup')) return <NotGranted role="view" scope={topic} />;
    switch (part) {
      case '':
        return <Summary topic={topic} found={found} rights={rights} />;
      case 'messages':
        if (!found || !rights.may('consume')) return <NotGranted role="consume" scope={topic} />;
        if (segment && offset)
          return <MessagePage topic={topic} segment={Number(segment)} offset={Number(offset)} rights={rights} />;
        return <Messages topic={topic} segments={found.segments.map((one) => one.segment)} rights={rights} />;
      case 'publish':
        if (rights.readOnly) return <Empty>The console is read-only here.</Empty>;
        return rights.may('publish') ? <Publish topic={topic} rights={rights} /> : <NotGranted role="publish" scope={topic} />;
      case 'half-messages':
        if (!rights.may('publish')) return <NotGranted role="publish" scope={topic} />;
        return <HalfMessages topic={topic} rights={rights} />;
      case 'schemas':
        return <TopicSchemas namespace={namespace} name={name} />;
      case 'policies':
        if (!found) return <NotGranted role="view" scope={topic} />;
        return (
          <>
            <PoliciesPart topic={topic} rights={rights} />
            <StrictPublish topic={found} rights={rights} />
          </>
        );
      case 'clients':
        return <ClientTable topic={topic} />;
      case 'storage':
        return found ? <Storage found={found} rights={rights} /> : <NotGranted role="view" scope={topic} />;
      default:
        return <Empty>This topic page does not exist.</Empty>;
    }
  }
  return (
    <Page
      title={name}
      beside={
        <>
          {partitioner && <Badge>{sentence(partitioner)} partitioner</Badge>}
          {(mirror || isCopy) && <Badge tone="warn">standby</Badge>}
        </>
      }
      crumbs={[
        { label: 'Topics', href: '/topics' },
        { label: namespace, href: withQuery('/topics', { q: `${namespace}/` }) },
      ]}
      // Only beside the topic itself: above a message, Delete would seem to mean the message.
      actions={(part === '' || part === 'policies') && described.data && <Actions topic={described.data} rights={rights} />}
      tabs={[
        { label: 'Summary', href: path },
        tab('Messages', rights.may('consume')),
        tab('Publish', rights.mayChange('publish')),
        tab('Half messages', rights.may('publish')),
        tab('Schemas', describes),
        tab('Policies', describes),
        tab('Storage', describes),
        tab('Clients', describes),
      ]}
    >
      {mirror && <Standby mirror={mirror} />}
      {isCopy && <p class="callout warn">This namespace is on standby. Publish, consume and edit in the other cluster.</p>}
      <Shown of={rights}>{() => (describes ? <Shown of={described}>{body}</Shown> : body())}</Shown>
    </Page>
  );
}

function Actions({ topic, rights }: { topic: Topic; rights: Rights }) {
  const [{ name, segments }, partitioner] = [topic, partitionerOf(topic)];
  const [, navigate] = useLocation();
  async function snippets() {
    const { own } = await get<Policies>(withQuery('/policies', { scope: name }));
    return {
      'Describe it': command('topic describe', [name]),
      'Find its owners': command('topic where', [name]),
      'Show its policies': command('policy get', [name]),
      'Create it': command('topic create', [name], { segments: segments.length, partitioner }),
      'YAML for the operator': topicObject(name, segments.length, own, partitioner),
    };
  }
  async function remove() {
    await call('DELETE', topicPath(name));
    navigate('/topics');
    return `Deleted ${name}.`;
  }
  return (
    <>
      <CopyAs of={snippets} />
      {rights.mayChange('delete') && (
        <Change label="Delete" title="Delete the topic" danger typed={name.split('/')[2]} run={remove}>
          <p>
            All messages and subscriptions of <code>{name}</code> are deleted permanently.
          </p>
        </Change>
      )}
    </>
  );
}

import { useLocation } from 'wouter-preact';
import { call, get } from '../../api/call';
import { topicPath, withQuery } from '../../api/paths';
import { usePoll } from '../../api/poll';
import type { Policies, Topic } from '../../api/types';
import { type Rights, useRights } from '../../session/rights';
import { command } from '../../text/command';
import { topicObject } from '../../text/objects';
import { Change } from '../../ui/Change';
import { CopyAs } from '../../ui/Copy';
import { Page } from '../../ui/Page';
import { Empty, NotGranted, Shown } from '../../ui/Problem';
import { MessagePage } from '../messages/Message';
import { Messages } from '../messages/Messages';
import { Publish } from '../messages/Publish';
import { PoliciesPart } from './Policies';
import { Storage } from './Storage';
import { Summary } from './Summary';

type Props = { topic: string; part?: string; segment?: string; offset?: string };

export function TopicPage({ topic, part = '', segment, offset }: Props) {
  const rights = useRights(topic);
  const path = topicPath(topic);
  const describes = rights.may('describe');
  const described = usePoll<Topic>(describes && path);
  const namespace = topic.slice(0, topic.lastIndexOf('/'));
  const tab = (label: string, offered: boolean) =>
    offered && !described.failure && { label, href: `${path}/${label.toLowerCase()}` };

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
      case 'policies':
        return found ? <PoliciesPart topic={topic} rights={rights} /> : <NotGranted role="view" scope={topic} />;
      case 'storage':
        return found ? <Storage found={found} rights={rights} /> : <NotGranted role="view" scope={topic} />;
      default:
        return <Empty>This topic page does not exist.</Empty>;
    }
  }
  return (
    <Page
      title={topic.slice(namespace.length + 1)}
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
        tab('Policies', describes),
        tab('Storage', describes),
      ]}
    >
      <Shown of={rights}>{() => (describes ? <Shown of={described}>{body}</Shown> : body())}</Shown>
    </Page>
  );
}

function Actions({ topic: { name, segments }, rights }: { topic: Topic; rights: Rights }) {
  const [, navigate] = useLocation();
  async function snippets() {
    const { own } = await get<Policies>(withQuery('/policies', { scope: name }));
    return {
      'Describe it': command('topic describe', [name]),
      'Find its owners': command('topic where', [name]),
      'Show its policies': command('policy get', [name]),
      'Create it': command('topic create', [name], { segments: segments.length }),
      'YAML for the operator': topicObject(name, segments.length, own),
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

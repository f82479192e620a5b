import { Link } from 'wouter-preact';
import { subscriptionPath, topicPath, withQuery } from '../../api/paths';
import { visible } from '../../text/body';
import { type Activity, clientsPage } from './api';

/** A consumer's name, which leads to its client. */
export const ConsumerLink = ({ of, name }: { of: { topic: string; name: string }; name: string }) => (
  <Link href={clientsPage(of.topic, of.name, name)}>{visible(name) || 'without a name'}</Link>
);

/** The topic, subscription or Kafka group that a client uses. */
export function ActivityLink({ of: { topic, subscription } }: { of: Activity }) {
  if (!topic) return <>inboxes and other topics</>;
  if (topic.split('/').length < 3)
    return <Link href={withQuery('/subscriptions', { q: `:${subscription}` })}>group {subscription}</Link>;
  if (!subscription) return <Link href={topicPath(topic)}>{topic}</Link>;
  return <Link href={subscriptionPath(topic, subscription)}>{`${topic}:${subscription}`}</Link>;
}

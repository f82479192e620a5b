// Below /v1 the API, and below /console the pages, have the same paths for topics, subscriptions, mirrors and transactions.

export type Query = Record<string, string | number | boolean | undefined>;

/** Fields that are absent, empty or false are left out. */
export function withQuery(path: string, query: Query): string {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== '' && value !== false);
  const text = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return text ? `${path}?${text.replaceAll('%2F', '/').replaceAll('%3A', ':')}` : path;
}

const encoded = (name: string) => name.split('/').map(encodeURIComponent).join('/');

export const namespaceOf = (topic: string) => topic.slice(0, topic.lastIndexOf('/'));
export const topicPath = (topic: string) => `/topics/${encoded(topic)}`;
export const subscriptionPath = (topic: string, name: string) => `${topicPath(topic)}/subscriptions/${encodeURIComponent(name)}`;
export const messagePath = (topic: string, segment: number | string, offset: number | string) =>
  `${topicPath(topic)}/messages/${encodeURIComponent(segment)}/${encodeURIComponent(offset)}`;
export const mirrorPath = (name: string) => `/mirrors/${encodeURIComponent(name)}`;
export const transactionPath = (txn: string) => `/transactions/${encodeURIComponent(txn)}`;
/** The API of a namespace's search, and its page. */
export const searchPath = (namespace: string) => `/namespaces/${encoded(namespace)}/search`;
export const findPage = (namespace: string) => `/find/${encoded(namespace)}`;
/** The API of a namespace's schema registry, and its page. */
export const registryPath = (namespace: string) => `/namespaces/${encoded(namespace)}/schemas`;
export const schemasPage = (namespace: string, query: Query = {}) => withQuery(`/schemas/${encoded(namespace)}`, query);
/** The API of a namespace's exchanges, queues or bindings, and their page. */
export const amqpPath = (namespace: string, kind: string) => `/namespaces/${encoded(namespace)}/amqp/${kind}`;
export const amqpPage = (namespace: string, kind?: string, query: Query = {}) =>
  withQuery(`/amqp/${encoded(namespace)}${kind ? `/${kind}` : ''}`, query);

/** The page that shows what a grant's scope has. */
export function scopePath(scope: string): string {
  const [topic = '', subscription] = scope.split(':');
  if (subscription) return subscriptionPath(topic, subscription);
  if (scope === '/') return '/topics';
  const [tenant, namespace, , pattern] = scope.split('/');
  if (pattern) return withQuery('/topics', { q: `${tenant}/${namespace}/` });
  if (/[*?]/.test(scope)) return withQuery('/topics', { q: scope.replace(/[*?].*/, '') });
  return scope.split('/').length === 3 ? topicPath(scope) : withQuery('/topics', { q: `${scope}/` });
}

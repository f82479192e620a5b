import { expect } from '@playwright/test';
import type { Server } from './server';

export const ORDERS = 'acme/shop/orders';
export const BILLING = `/topics/${ORDERS}/subscriptions/billing`;
export const LONG = `acme/shop/${'a-very-long-name-'.repeat(10)}end`;

export const numbered = (count: number, message: (n: number) => object = (n) => ({ value: `message ${n}` })) =>
  Array.from({ length: count }, (_, n) => message(n));

const order = (n: number) => ({
  key: `customer-${n % 7}`,
  value: JSON.stringify({ order: { id: n, items: [{ sku: `sku-${n % 10}`, 'unit price': 19.9 }] } }),
  headers: { region: n % 3 ? 'eu' : 'us' },
});

/** A little of everything that the pages show. */
export async function shop(server: Server) {
  await server.topic(ORDERS, 2);
  await server.subscribe(ORDERS, 'billing', { retry: { attempts_max: 5, backoff_ms: 1000 } });
  await server.subscribe(ORDERS, 'audit', { type: 'SUBSCRIPTION_TYPE_FAILOVER' });
  await server.publish(ORDERS, numbered(120, order));
  await server.settle(ORDERS, 'billing', 3, 'the card was declined');
  await server.settle(ORDERS, 'billing', 17);
  await server.publish(ORDERS, [{ ...order(120), deliver_at_ms: Date.now() + 86_400_000 }]);
  await server.call('PATCH', '/policies', { scope: 'acme', policies: { retention_ms: 604_800_000 } });
  await server.call('PATCH', '/policies', {
    scope: ORDERS,
    policies: { backlog_quota_bytes: 2 ** 30, backlog_action: 'BACKLOG_ACTION_EVICT_OLDEST' },
  });
  await server.post('/namespaces/acme/shop/schemas', {
    subject: 'orders-value',
    schema: { type: 'SCHEMA_TYPE_JSON', text: '{"type":"object","required":["order"]}' },
  });
  await server.topic('acme/shop/unused');
  await server.subscribe(await server.topic(LONG), 'with-a-long-name-'.repeat(8));
  await server.publish(LONG, [
    { key: 'k'.repeat(500), value: 'v'.repeat(5000), headers: { ['h'.repeat(100)]: 'x'.repeat(300) } },
  ]);
  await server.user('shop', `publish ${ORDERS}`, `consume ${LONG}`);
  await expect.poll(() => server.backlog(ORDERS, 'billing')).toBe(101);
  await expect
    .poll(async () => (await server.get(`/console/lag?topic=${ORDERS}&subscription=billing`)).subscriptions[0]?.dead_letters)
    .toBe(3);
}

export const nth = (n: number) => `public/default/t${String(n).padStart(6, '0')}`;

export async function manyTopics(server: Server, count: number) {
  let next = 0;
  await Promise.all(
    Array.from({ length: 64 }, async () => {
      while (next < count) await server.post('/topics', { name: nth(next++) });
    }),
  );
}

/** Every kind of page, and something that it shows once its data is there. */
export const PAGES: Record<string, string> = {
  '/': 'has 3 dead letters',
  '/topics': 'unused',
  '/subscriptions': 'audit',
  '/schemas': 'shop',
  '/schemas/acme/shop': 'orders-value',
  '/schemas/acme/shop?subject=orders-value': 'required',
  '/transactions': 'no open transactions',
  '/tenants': 'shop',
  '/memory': 'Charged to tenants',
  [`/topics/${ORDERS}`]: 'standalone',
  [`/topics/${ORDERS}/messages`]: 'customer-1',
  [`/topics/${ORDERS}/messages/0/0`]: 'unit price',
  [`/topics/${LONG}/messages/0/0`]: 'vvvv',
  [`/topics/${ORDERS}/publish`]: 'Or a file',
  [`/topics/${ORDERS}/schemas`]: 'orders-value',
  [`/topics/${ORDERS}/policies`]: 'evict-oldest',
  [`/topics/${ORDERS}/storage`]: 'bookie-0',
  [BILLING]: 'Delivery blockers',
  [`${BILLING}/delayed`]: '23 h',
  [`${BILLING}/dead-letters`]: 'the card was declined',
  [`${BILLING}/seek?to=earliest`]: 'already acknowledged',
  '/cluster': 'No under-replicated ledgers',
  '/ledgers': 'bookie-0',
  '/ledgers/1': 'Fragments',
  '/mirrors': 'There are no mirrors',
  '/access': 'never expires',
  '/nowhere': 'No such page',
};

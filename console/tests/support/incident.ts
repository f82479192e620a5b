import { expect } from '@playwright/test';
import { AmqpClient } from './amqp';
import { cluster } from './cluster';
import { KafkaClient } from './kafka';
import { freePort, type Sandbox } from './processes';

export const ORDERS = 'public/default/orders';
export const TRACE = '4bf92f3577b34da6a3ce929d0e0e4736';

/**
 * A cluster whose brokers were killed and restarted after order 4711 became message 0:0 of `orders`. Its subscriptions:
 *
 * - `audit` has acknowledged it, `billing` has dead-lettered it, `email` will retry it, and `us-only` has filtered it out;
 * - the AMQP queue (`amqp`) has sent it through its dead-letter exchange to the queue `parked`;
 * - in `fraud` the AMQP client `fraud-check` holds it, and `search` has no consumer;
 * - the Kafka group `analytics` has not committed it, and has the member `dashboard`.
 */
export async function incident(sandbox: Sandbox) {
  const [kafkaPorts, amqpPorts] = [
    [await freePort(), await freePort()],
    [await freePort(), await freePort()],
  ] as const;
  const started = await cluster(sandbox, (n) => [
    `--kafka-listen=127.0.0.1:${kafkaPorts[n]}`,
    `--amqp-listen=127.0.0.1:${amqpPorts[n]}`,
  ]);
  const [server] = started.brokers;
  const [subscriptions, queues] = [`/topics/${ORDERS}/subscriptions`, '/namespaces/public/default/amqp/queues'];
  await server.topic(ORDERS);
  for (const name of ['audit', 'billing', 'email', 'fraud', 'search']) await server.subscribe(ORDERS, name);
  await server.post(subscriptions, { name: 'us-only', queue: { filter: "region = 'us'" } });
  const routing = JSON.stringify({ 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': 'parked' });
  await server.post(queues, { name: 'parked', durable: true });
  await server.post(queues, { name: 'orders', durable: true, arguments: routing });
  const headers = { region: 'eu', traceparent: `00-${TRACE}-00f067aa0ba902b7-01` };
  await server.publish(ORDERS, [{ key: 'order-4711', value: '{"order":4711,"note":"<b>fragile</b>"}', headers }]);

  await server.settle(ORDERS, 'audit', 1);
  await server.settle(ORDERS, 'billing', 1, 'the card was declined');
  await expect.poll(() => server.backlog(ORDERS, 'billing')).toBe(0);
  const [{ handle }] = (await server.post(`${subscriptions}/email/pull?wait_ms=20000`)).messages;
  const release = { ranges: [{ first: 0, last: 0 }], handle, counts: true, delay_ms: 3_600_000 };
  await server.post(`${subscriptions}/email/settle`, { segment: 0, settle: { release } });
  const shipping = await AmqpClient.connect(amqpPorts[0], 'shipping');
  shipping.reject(await shipping.hold('orders', 'shipping-1'));
  await (await KafkaClient.atCoordinator(kafkaPorts[0], 'dashboard', 'analytics')).commit('analytics', 'orders');
  await expect.poll(() => server.backlog(ORDERS, 'amqp')).toBe(0);

  await Promise.all(started.brokers.map((broker) => broker.kill()));
  await Promise.all(started.brokers.map((broker) => broker.start()));
  await server.publish(ORDERS, [{ key: 'order-4712', value: '{"order":4712}' }]);
  const amqp = await AmqpClient.connect(amqpPorts[1], 'fraud-check');
  await amqp.hold('orders:fraud', 'fraud-1');
  let kafka!: KafkaClient;
  await expect(async () => {
    kafka = await KafkaClient.atCoordinator(kafkaPorts[0], 'dashboard', 'analytics');
    await kafka.join('analytics', 'orders');
  }).toPass();
  return { ...started, server, amqp, kafka };
}

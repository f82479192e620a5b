import { incident, ORDERS } from './support/incident';
import { look } from './support/look';
import { standalone } from './support/server';
import { button, change, expect, link, logIn, row, rows, stat, test } from './support/test';

test('after a restart, a full disk leads to a stuck subscription, and that to its holder', async ({ page, sandbox }) => {
  const { server, amqp } = await incident(sandbox);
  await server.publish(ORDERS, [{ value: 'x'.repeat(300_000) }]);
  await server.publish(await server.topic('acme/logs/access'), [{ value: 'x'.repeat(20_000) }]);

  await page.goto(server.page('/tenants'));
  await link(page, 'Disk usage').click();
  await expect(rows(page, 'Disk usage by topic').first()).toHaveText(/orders.*Subscription analytics 29\d KiB/);
  await expect(row(page, 'Disk usage by topic', 'acme/logs/access')).toContainText('No retention');
  await expect(row(page, 'Disk usage by topic', 'orders~billing~dlq')).toContainText('Dead letters');
  await expect(rows(page, 'Disk usage by tenant')).toHaveText([/^public/, /^acme/]);
  await look(page, '/disk in use');
  await rows(page, 'Disk usage by topic').getByRole('link').first().click();
  await expect(row(page, 'Kept by', 'fraud')).toContainText(`geminga sub explain ${ORDERS} fraud`);
  await expect(stat(page, 'On bookies')).toHaveText(/^29\d KiB/);
  await look(page, '/disk of a topic');

  await link(page, 'Subscription analytics').click();
  await link(rows(page, 'Causes'), /^dashboard/).click();
  await expect(rows(page, 'Clients')).toHaveText([/Kafka.*dashboard.*group analytics/]);
  await link(page, 'Show all clients').click();
  await expect(row(page, 'Clients', 'AMQP')).toContainText(`from ${ORDERS}:fraud`);
  await look(page, '/clients of a cluster');

  await link(page, `${ORDERS}:fraud`).click();
  await link(rows(page, 'Causes'), /^fraud-1/)
    .first()
    .click();
  await expect(rows(page, 'Clients')).toHaveCount(1);
  await link(page, `127.0.0.1:${amqp.wire.socket.localPort}`).click();
  await expect(rows(page, 'Producers and consumers')).toHaveText([/^consumer.*fraud-1/]);
  await look(page, '/clients holder');
  await change(page, 'Disconnect the client');
  await expect(page.locator('main')).toContainText('This connection is closed');
  await expect.poll(() => amqp.wire.socket.closed).toBe(true);
  const pulled = new Set<number>();
  await expect(async () => {
    const { messages } = await server.post(`/topics/${ORDERS}/subscriptions/fraud/pull?wait_ms=1000`);
    for (const { offset } of messages) pulled.add(offset);
    expect(pulled).toContain(0);
  }).toPass();
});

test('a user sees the clients of their tenants, and may disconnect only as their admin', async ({ page, sandbox, expected }) => {
  expected.push(/^401 .*whoami$/);
  const server = await standalone(sandbox, ['--auth', 'on']);
  for (const tenant of ['acme', 'beta', 'other']) {
    const topic = await server.topic(`${tenant}/a/t`);
    const token = await server.user(`${tenant}/app`, `consume ${topic}`);
    sandbox.spawn(
      [`GEMINGA_SERVER=${server.url}`, `GEMINGA_TOKEN=${token}`, 'geminga', 'consume', topic, '-s', 's', '--from=earliest'],
      'env',
    );
  }
  await expect.poll(async () => (await server.call('GET', '/console/clients?subscription=s')).total).toBe(3);
  await logIn(page, server.page('/clients?subscription=s'), await server.user('ann', 'admin acme', 'view beta'));
  await expect(rows(page, 'Clients')).toHaveText([/gRPC.*geminga-rust/, /gRPC.*geminga-rust/]);
  await look(page, '/clients of a user');
  for (const [tenant, buttons] of Object.entries({ acme: 1, beta: 0 })) {
    const rights = page.waitForResponse(new RegExp(`actions\\?scope=${tenant}$`));
    await row(page, 'Clients', `user:${tenant}/app`).getByRole('link').first().click();
    await (await rights).finished();
    await expect(button(page, 'Disconnect the client')).toHaveCount(buttons);
    await page.goBack();
  }
});

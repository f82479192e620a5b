import { cluster } from './support/cluster';
import { look } from './support/look';
import { standalone } from './support/server';
import { expect, link, logIn, row, test } from './support/test';

test('the doctor shows a cluster’s findings with their fixes, and what it cannot check', async ({ page, sandbox }) => {
  const [broker] = (await cluster(sandbox)).brokers;
  await page.goto(broker.page('/cluster'));
  await link(page, 'Doctor').click();
  await expect(row(page, 'Failed', /^auth/)).toContainText('Open to anyone: broker-1, broker-2');
  await expect(row(page, 'Failed', /^etcd/)).toContainText('Members: 1');
  await expect(row(page, 'Failed', /^retention/).locator('code')).toContainText('geminga policy set --retention-ms');
  await expect(row(page, 'Not checked', /^restore/)).toContainText('geminga backup verify');
  await expect(row(page, 'Passed', /^(brokers|bookies|clocks|failover)/)).toHaveCount(4);
  await look(page, '/doctor');

  await broker.call('PATCH', '/policies', { policies: { retention_ms: 60_000 } });
  await page.reload();
  await expect(row(page, 'Passed', /^retention/)).toBeVisible();
});

test('a tenant’s admin sees the grant that the doctor needs', async ({ page, sandbox, expected }) => {
  expected.push(/^401 .*whoami$/);
  const server = await standalone(sandbox, ['--auth', 'on']);
  await logIn(page, server.page('/cluster/doctor'), await server.user('ann', 'admin public'));
  await expect(page.locator('main')).toContainText('the role view on /');
});

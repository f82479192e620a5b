import { standalone } from './support/server';
import { button, expect, link, logIn, row, rows, test } from './support/test';

test('tenants are listed with their namespaces, a page at a time, and a namespace leads to its topics', async ({
  page,
  sandbox,
}) => {
  const server = await standalone(sandbox);
  await server.topic('acme/shop/orders');
  for (let n = 10; n < 35; n++) await server.post('/namespaces', { name: `acme/n${n}` });
  for (let n = 10; n < 35; n++) await server.post('/tenants', { name: `t${n}` });
  await page.goto(server.page('/'));
  await link(page, 'Tenants').click();
  await expect(rows(page, 'Tenants')).toHaveCount(25);
  await expect(row(page, 'Tenants', 't10')).toContainText('none');
  await link(page, 'Next page').click();
  await expect(rows(page, 'Tenants').last()).toContainText('t34');
  await link(page, 'First page').click();
  await button(row(page, 'Tenants', 'acme'), 'Next namespaces').click();
  await link(page, 'shop').click();
  await expect(rows(page, 'Topics')).toHaveText([/orders/]);
});

test('a tenant’s user sees the tenants and namespaces that the grants allow, and no others', async ({
  page,
  sandbox,
  expected,
}) => {
  expected.push(/^401 .*whoami$/);
  const server = await standalone(sandbox, ['--auth', 'on']);
  for (const namespace of ['acme/a', 'acme/b', 'beta/mine', 'beta/theirs', 'other/c']) await server.topic(`${namespace}/t`);
  await logIn(page, server.page('/tenants'), await server.user('ann', 'view acme', 'publish beta/mine/t'));
  await expect(rows(page, 'Tenants').getByRole('link')).toHaveText(['acme', 'a', 'b', 'beta', 'mine']);
});

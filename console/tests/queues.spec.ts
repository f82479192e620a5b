import { numbered } from './support/data';
import { button, change, expect, field, link, row, stat, test } from './support/test';

test('a filter’s syntax error is marked; the corrected subscription counts matches, and is edited and purged', async ({
  page,
  server,
  sandbox,
  expected,
}) => {
  expected.push(/^400 .*subscriptions$/);
  const topic = await server.topic('public/default/filtered');
  await page.goto(server.page(`/topics/${topic}`));
  const limits = { 'Highest priority': '9', TTL: '1h', 'Expired messages': 'DEAD_LETTER', 'Maximum messages': '100' };
  await change(page, 'Create a subscription', { Name: 'paid', Filter: "subject = = 'paid'", ...limits });
  const dialog = page.getByRole('dialog');
  await expect(dialog.getByRole('alert')).toContainText('INVALID_FILTER');
  await expect(dialog.locator('.marked')).toHaveJSProperty('innerHTML', "subject = <mark>=</mark> 'paid'");
  await field(dialog, 'Filter').fill("subject = 'paid'");
  await button(dialog, 'Create').click();
  await expect(page.getByText('100 messages per segment, then the oldest are removed')).toBeVisible();

  await server.publish(topic, [...numbered(3), { value: 'x', subject: 'paid' }]);
  await expect(stat(page, 'Lag')).toHaveText('1');
  await expect(row(page, 'Segments', /./).locator('td').nth(-2)).toHaveText('3');

  // The form starts with the present settings, and an emptied field removes one.
  const path = `/topics/${topic}/subscriptions/paid`;
  await change(page, 'Edit the subscription', { TTL: '', 'When full': 'REJECT' });
  await expect(page.getByText('then producers are refused')).toBeVisible();
  const { queue } = await server.get(path);
  expect(queue).toMatchObject({ filter: "subject = 'paid'", priority_max: 9, expired: 'EXPIRED_ACTION_DEAD_LETTER' });
  expect(queue.ttl_ms).toBeUndefined();

  await change(page, 'Purge the subscription', { 'Type paid to confirm': 'paid' });
  await expect(page.getByRole('status')).toHaveText('Purged 1 message.');

  await button(page, 'Copy as…').click();
  const create = await dialog.locator('pre').filter({ hasText: 'sub create' }).innerText();
  await sandbox.shell(create.replace(' paid ', ' copy '));
  expect((await server.get(`/topics/${topic}/subscriptions/copy`)).queue).toEqual(queue);
});

test('a message is published and shown with its subject, priority and TTL', async ({ page, server }) => {
  const topic = await server.topic('public/default/urgent');
  await page.goto(server.page(`/topics/${topic}/publish`));
  await field(page, 'Subject').fill('order.paid');
  await field(page, 'Priority').fill('7');
  await field(page, 'TTL').fill('2h');
  await button(page, 'Publish').click();
  await link(page, '0:0').click();
  await expect(page.getByRole('region', { name: 'Message 0:0' })).toContainText(/Subjectorder\.paid.*Priority7TTL2 h/);
});

test('a delayed message is shown with its delivery time', async ({ page, server }) => {
  const topic = await server.topic('public/default/postponed');
  await server.publish(topic, [{ value: 'x', deliver_at_ms: Date.UTC(2099, 5, 15, 12) }]);
  await page.goto(server.page(`/topics/${topic}/messages/0/0`));
  await expect(page.getByRole('region', { name: 'Message 0:0' })).toContainText('Delivery time2099-06-1');
});

import { numbered } from './support/data';
import { look } from './support/look';
import { type Server, standalone } from './support/server';
import { button, change, expect, link, logIn, row, rows, test } from './support/test';

/** A topic whose exclusive subscription waits at an open transaction, with a plain message behind it. */
async function blocked(server: Server, namespace: string) {
  const topic = await server.topic(`${namespace}/orders`);
  await server.subscribe(topic, 'billing', { type: 'SUBSCRIPTION_TYPE_EXCLUSIVE' });
  const { txn } = await server.post('/transactions', { namespace, timeout_ms: 3_600_000, transactional_id: 'checkout' });
  await server.post(`/topics/${topic}/messages?txn=${txn}`, { messages: numbered(2) });
  await server.publish(topic, numbered(1));
  return { topic, txn: txn as string };
}

test('a subscription leads to the transaction that holds it up, and an abort frees it', async ({ page, server }) => {
  const { topic, txn } = await blocked(server, 'blocked/shop');
  await page.goto(server.page(`/topics/${topic}`));
  await link(page, 'Open transactions of this topic').click();
  await expect(rows(page, 'Transactions')).toHaveText([new RegExp(`^${txn}open.*checkout`)]);
  await look(page, '/open transactions', 'light');

  const subscription = server.page(`/topics/${topic}/subscriptions/billing`);
  await page.goto(subscription);
  await expect(page.getByRole('columnheader', { name: 'Stable offset' })).toBeVisible();
  await link(row(page, 'Causes', 'open transaction'), txn).click();
  await expect(rows(page, 'Segments')).toHaveText([`${topic}0`]);
  await look(page, '/a transaction', 'light');
  await change(page, 'Abort the transaction');
  await expect(page.getByText('aborted', { exact: true })).toBeVisible();
  await expect(button(page, 'Abort the transaction')).toHaveCount(0);

  const { messages } = await server.get(`/topics/${topic}/messages?segment=0&offset=0`);
  expect(messages.map((message: { offset: number }) => message.offset)).toEqual([2]);
  await page.goto(subscription);
  await expect(rows(page, 'Segments')).toHaveCount(1);
  await expect(row(page, 'Causes', 'open transaction')).toHaveCount(0);
});

test('a viewer sees a transaction, and is not offered to abort it', async ({ page, sandbox, expected }) => {
  expected.push(/^401 .*whoami$/);
  const server = await standalone(sandbox, ['--auth', 'on']);
  const { txn } = await blocked(server, 'acme/shop');
  await logIn(page, server.page('/transactions'), await server.user('ann', 'view acme'));
  const rights = page.waitForResponse(/console\/actions\?scope=acme\/shop$/);
  await link(page, txn).click();
  await rights;
  await expect(button(page, 'Copy as…')).toBeVisible();
  await expect(button(page, 'Abort the transaction')).toHaveCount(0);
});

test('the limits of transactions are set on the namespace and the tenant of a topic', async ({ page, server }) => {
  const topic = await server.topic('limited/shop/orders');
  await page.goto(server.page(`/topics/${topic}/policies`));
  await expect(row(page, 'Transactions', 'transaction_timeout_ms_max')).toContainText('3 h');
  await change(page, 'Set transaction_timeout_ms_max', { Value: '5m' });
  await expect(row(page, 'Transactions', 'transaction_timeout_ms_max')).toContainText(/5 min.*namespace/);
  await change(page, 'Set transactions_max', { Value: '7' });
  await expect(row(page, 'Transactions', 'transactions_max')).toContainText(/7.*tenant/);
  expect((await server.get('/policies?scope=limited')).own.transactions_max).toBe(7);
});

import { randomBytes } from 'node:crypto';
import { numbered, ORDERS } from './support/data';
import { standalone } from './support/server';
import { button, change, expect, field, stat, link, row, rows, test } from './support/test';

test('topics are filtered and sorted by rate, backlog and size, and the address has all of it', async ({ page, server }) => {
  await server.publish(await server.topic('sorted/a/large'), [{ value: 'x'.repeat(200_000) }]);
  await server.subscribe(await server.topic('sorted/a/waiting'), 's');
  await server.publish('sorted/a/waiting', numbered(5));
  await server.topic('sorted/a/quick');
  await server.topic('sorted/a/an-idle-one');
  await page.goto(server.page('/topics'));
  await page.getByRole('searchbox').fill('sorted/');
  await expect(rows(page, 'Topics')).toHaveText([/an-idle-one/, /large/, /quick/, /waiting/]);
  await link(page, 'Size').click();
  await expect(rows(page, 'Topics').first()).toContainText(/large.*195 KiB/);
  await link(page, 'Backlog').click();
  await expect(rows(page, 'Topics').first()).toContainText('waiting');
  await link(page, 'Published').click();
  await expect(async () => {
    await server.publish('sorted/a/quick', numbered(50));
    await expect(rows(page, 'Topics').first()).toContainText('quick', { timeout: 500 });
  }).toPass();

  await page.goBack();
  await expect(page).toHaveURL(server.page('/topics?q=sorted/&sort=backlog'));
  await page.reload();
  await expect(page.getByRole('searchbox')).toHaveValue('sorted/');
  await expect(page.getByRole('columnheader', { name: 'Backlog' })).toHaveAttribute('aria-sort', 'descending');
  await expect(rows(page, 'Topics').first()).toContainText('waiting');
});

test('a segment that is not loaded has statistics', async ({ page, shop }) => {
  await page.goto(shop.page('/topics?q=unused'));
  await expect(rows(page, 'Topics')).toHaveText([/0 B$/]);
  await expect(rows(page, 'Topics')).not.toContainText(/unknown|reported/);
  await link(page, /unused/).click();
  await expect(stat(page, 'Stored')).toHaveText('0 B');
  await expect(row(page, 'Segments', 'not loaded')).toContainText('0 B');
});

test('statistics are unknown or a lower bound while segments are not reported', async ({ page, shop }) => {
  const answer = await shop.get('/console/topics');
  for (const topic of answer.topics) topic.segments_reported = topic.segments - 1;
  await page.route('**/v1/console/topics*', (route) => route.fulfill({ json: answer }));
  await page.goto(shop.page('/topics'));
  await expect(row(page, 'Topics', /unused.*0 of 1 reported/).getByText('unknown')).toHaveCount(5);
  await expect(row(page, 'Topics', '1 of 2 reported').getByText('≥')).toHaveCount(5);
});

test('a topic shows its segments with their owners, and its policies with their source', async ({ page, shop }) => {
  await page.goto(shop.page(`/topics/${ORDERS}`));
  await expect(rows(page, 'Segments')).toHaveText([/^0standaloneloaded/, /^1standaloneloaded/]);
  await expect(rows(page, 'Subscriptions')).toHaveText([/^auditfailover.*121/, /^billingshared.*100/]);
  await link(page, 'Policies').click();
  await expect(row(page, 'Retention', 'retention_ms')).toContainText('7 dtenant');
  await expect(row(page, 'Retention', 'backlog_quota_bytes')).toContainText('1 GiBtopic');
  await expect(row(page, 'Retention', 'delete_lag_ms')).toContainText('4 hdefault');
});

test('storage shows what an offload moved to objects', async ({ page, sandbox }) => {
  const server = await standalone(sandbox, ['--tier-url', `file://${sandbox.dir}/cold`]);
  await server.publish(await server.topic('public/default/cold'), [{ value_base64: randomBytes(100_000).toString('base64') }]);
  await page.goto(server.page('/topics/public/default/cold/storage'));
  await expect(stat(page, 'In object storage')).toHaveText('0 B');
  await sandbox.shell(`geminga tier offload cold --roll --server ${server.url}`);
  await expect(stat(page, 'In object storage')).toHaveText(/^9\d(\.\d)? KiB$/);
  await link(page, /^Ledger \d+/)
    .first()
    .click();
  await expect(rows(page, 'Fragments')).toHaveText([/bookie-0/]);
});

test('a topic is made diskless, and storage shows its staged bytes', async ({ page, sandbox }) => {
  const server = await standalone(sandbox, ['--tier-url', `file://${sandbox.dir}/cold`]);
  const topic = await server.topic('public/default/cheap');
  await page.goto(server.page('/topics/public/default/cheap/policies'));
  await change(page, 'Set diskless', { Value: 'on' });
  await expect(row(page, 'Retention', 'diskless')).toContainText('disklessontopic');
  await page.goto(server.page('/topics/public/default/cheap/storage'));
  // The policy reaches the segment a moment later.
  await expect(async () => {
    await server.publish(topic, [{ value_base64: randomBytes(100_000).toString('base64') }]);
    await expect(stat(page, 'In staging objects')).toHaveText(/KiB$/);
  }).toPass();
});

test('a topic is created, given a policy and a subscription, and deleted only once its name is typed', async ({
  page,
  server,
  expected,
}) => {
  expected.push(/^404 .*made/);
  await page.goto(server.page('/topics'));
  await change(page, 'Create a topic', { Name: 'made', Segments: '3' });
  await expect(rows(page, 'Segments')).toHaveCount(3);
  await link(page, 'Policies').click();
  await change(page, 'Set ttl_ms', { Value: '36h' });
  await expect(row(page, 'Retention', 'ttl_ms')).toContainText('1 d 12 htopic');
  await change(page, 'Set ttl_ms', { Value: '' });
  await expect(row(page, 'Retention', 'ttl_ms')).toContainText('nonedefault');
  await link(page, 'Summary').click();
  await change(page, 'Create a subscription', { Name: 'work', Type: 'KEY_SHARED', Attempts: '4' });
  await expect(page.getByText('4, then a dead letter')).toBeVisible();
  await change(page, 'Delete the subscription', { 'Type work to confirm': 'work' });
  await expect(page.getByText('This topic has no subscriptions.')).toBeVisible();

  await button(page, 'Delete the topic').click();
  await expect(button(page.getByRole('dialog'), 'Delete')).toBeDisabled();
  await button(page, 'Cancel').click();
  await server.get('/topics/public/default/made');
  await change(page, 'Delete the topic', { 'Type made to confirm': 'made' });
  await expect(page.getByRole('status')).toHaveText('Deleted public/default/made.');
  await expect(server.get('/topics/public/default/made')).rejects.toThrow('TOPIC_NOT_FOUND');
});

test('a policy says what it would delete before it is set, and a check says what keeps a message', async ({ page, server }) => {
  const topic = 'public/default/history';
  await server.topic(topic);
  await server.publish(topic, [{ value: 'a' }, { value: 'b' }]);
  await page.goto(server.page(`/topics/${topic}/policies`));
  await button(page, 'Set retention_ms').click();
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Value').fill('0');
  await expect(dialog).toContainText('This deletes 2 stored messages');
  await dialog.getByLabel('Value').fill('forever');
  await expect(dialog).toContainText('This deletes no stored message.');
  await button(dialog, 'Set').click();
  await expect(row(page, 'Retention', 'retention_ms')).toContainText('forever');
  await button(page, 'Check retention').click();
  await expect(rows(page, 'What is kept')).toHaveText([/retentionIts retention is set to for ever/]);
});

test('strict publishing is shown, and turned off and on', async ({ page, server }) => {
  const topic = await server.topic('public/default/strict');
  await page.goto(server.page(`/topics/${topic}/policies`));
  const section = page.getByRole('region', { name: 'Strict publishing' });
  await change(page, 'Turn off strict publishing');
  await expect(section).toContainText('Off: ');
  await change(page, 'Turn on strict publishing');
  await expect(section).toContainText('On: ');
});

test('an error shows its reason, message and advice, and a form keeps what was typed', async ({ page, server, expected }) => {
  expected.push(/^404 .*(missing|\/v1\/topics$)/);
  await page.goto(server.page('/topics/public/default/missing'));
  await expect(page.getByRole('alert')).toHaveText(
    /^TOPIC_NOT_FOUND topic public\/default\/missing does not existCreate it: geminga topic create/,
  );
  await server.topic('public/default/missing');
  await expect(rows(page, 'Segments')).toHaveCount(1);
  await page.goto(server.page('/topics'));
  await change(page, 'Create a topic', { Name: 'no/such/place' });
  await expect(page.getByRole('dialog').getByRole('alert')).toContainText(/NOT_FOUND.*Create it/);
  await expect(field(page, 'Name')).toHaveValue('no/such/place');
});

import { BILLING, numbered } from './support/data';
import { KafkaClient } from './support/kafka';
import { look } from './support/look';
import { freePort } from './support/processes';
import { standalone } from './support/server';
import { button, change, expect, field, stat, link, messages, row, rows, test } from './support/test';

test('subscriptions are sorted by their lag in messages, bytes and age', async ({ page, server }) => {
  const backlogs = { old: numbered(1), many: numbered(30), large: [{ value: 'x'.repeat(100_000) }] };
  for (const [name, backlog] of Object.entries(backlogs)) {
    await server.subscribe(await server.topic(`lag/a/${name}`), 's');
    await server.publish(`lag/a/${name}`, backlog);
    if (name === 'old')
      await expect
        .poll(async () => (await server.get('/console/lag?topic=lag/a/old')).subscriptions[0]?.lag?.age_ms)
        .toBeGreaterThan(2000);
  }
  await page.goto(server.page('/subscriptions?q=lag/a/'));
  await expect(rows(page, 'Subscriptions').first()).toContainText(/many:s.*30/);
  await link(page, 'Bytes').click();
  await expect(rows(page, 'Subscriptions').first()).toContainText(/large:s.*KiB/);
  await link(page, 'Age').click();
  await link(page, '4 h').click();
  await expect(page).toHaveURL(server.page('/subscriptions?q=lag/a/&sort=age&span=4h'));
  await expect(rows(page, 'Subscriptions').first()).toContainText(/old:s.*\d s/);
});

test('a subscription says what holds its messages up in the words of explain', async ({ page, shop }) => {
  await page.goto(shop.page(BILLING));
  await expect(stat(page, 'Lag')).toHaveText('100');
  await expect(page.getByText('and 1 not due yet')).toBeVisible();
  await expect(page.getByText('5, then a dead letter')).toBeVisible();
  const { segments } = await shop.get(`${BILLING}/explain`);
  await expect(rows(page, 'Segments')).toContainText(
    segments.map(({ summary }: { summary: string }) => new RegExp(summary, 'i')),
  );
  await expect(row(page, 'Causes', 'no consumer')).toHaveCount(2);
  await rows(page, 'Causes').last().getByRole('link').click();
  await expect(page.getByRole('region', { name: /^Message 1:\d+$/ })).toContainText('unit price');
});

test('a Kafka group is shown as one, with its state, members and hosts', async ({ page, sandbox }) => {
  const port = await freePort();
  const server = await standalone(sandbox, ['--kafka-listen', `127.0.0.1:${port}`]);
  const topic = await server.topic('public/default/orders');
  const client = new KafkaClient(port, 'invoicer');
  await client.commit('billing', 'orders');
  await page.goto(server.page(`/topics/${topic}/subscriptions/billing`));
  await expect(page.getByText('Empty', { exact: true })).toBeVisible();
  await client.join('billing', 'orders');
  await expect(rows(page, 'Members')).toHaveText([/^invoicer127\.0\.0\.10invoicer-[0-9a-f]+$/]);
  await expect(page.getByText('Stable', { exact: true })).toBeVisible();
  await page.goto(server.page('/subscriptions'));
  await expect(row(page, 'Subscriptions', 'billing')).toContainText('Kafka group');
});

test('a consumer appears with what it holds', async ({ page, server, sandbox }) => {
  const topic = await server.topic('public/default/held');
  await server.subscribe(topic, 'work');
  await server.publish(topic, numbered(4));
  await page.goto(server.page(`/topics/${topic}/subscriptions/work`));
  await expect(page.getByText('No consumers are connected.', { exact: true })).toBeVisible();
  sandbox.spawn(['consume', topic, '-s', 'work', '--name', 'worker-7', '--then', 'leave', '--server', server.url]);
  await expect(rows(page, 'Consumers')).toHaveText([/^worker-7connected.*4$/]);
  await expect(row(page, 'Causes', 'lease')).toContainText('worker-7');
});

test('a delayed message is listed with its attempt, and cancelled after a question', async ({ page, server }) => {
  const topic = await server.topic('public/default/delays');
  await server.subscribe(topic, 'work');
  await page.goto(server.page(`/topics/${topic}/publish`));
  await field(page, 'Delay').fill('2h');
  await button(page, 'Publish').click();
  await expect(link(page, '0:0')).toBeVisible();
  await page.goto(server.page(`/topics/${topic}/subscriptions/work/delayed`));
  await expect(rows(page, 'Delayed messages')).toHaveText([/^0:0.*1 h 59 min\d/]);
  await change(page, 'Cancel message 0:0');
  await expect(page.getByText('No messages are delayed')).toBeVisible();
  expect(await server.backlog(topic, 'work')).toBe(0);
});

test('dead letters show why they died, are replayed each once, and are then listed no more', async ({ page, server }) => {
  const topic = await server.topic('public/default/dying');
  await server.subscribe(topic, 'work');
  await page.goto(server.page(`/topics/${topic}/subscriptions/work/dead-letters`));
  await expect(page.getByText('The dead-letter queue is empty')).toBeVisible();
  await server.publish(topic, numbered(3));
  await server.settle(topic, 'work', 3, 'out of stock');
  await expect(link(page, 'Dead letters (3)')).toBeVisible();
  await expect(messages(page)).toHaveText(Array(3).fill(/0:\d · 1 attempt · .*out of stock/));
  await change(page, 'Replay all dead letters');
  await expect(page.getByRole('status')).toHaveText('Replayed 3 dead letters.');
  await expect(page.getByText('All were replayed or discarded.')).toBeVisible();
  expect(await server.backlog(topic, 'work')).toBe(3);

  await server.settle(topic, 'work', 1, 'still out');
  await expect(link(page, 'Dead letters (1)')).toBeVisible();
  await expect(messages(page)).toHaveText([/still out/]);
});

test('dead letters are filtered, picked and discarded, and only their subscription gets a replay', async ({ page, server }) => {
  const topic = await server.topic('public/default/picked');
  for (const name of ['work', 'other']) await server.subscribe(topic, name);
  await server.publish(topic, numbered(4));
  await server.settle(topic, 'work', 2, 'out of stock');
  await server.settle(topic, 'work', 2, 'declined');
  await page.goto(server.page(`/topics/${topic}/subscriptions/work/dead-letters`));
  await expect(messages(page)).toHaveCount(4);
  await messages(page).last().locator('summary').click();
  await change(page, 'Replay dead letter 0:3');
  await expect(messages(page)).toHaveCount(3);
  expect([await server.backlog(topic, 'work'), await server.backlog(topic, 'other')]).toEqual([1, 4]);

  await page.getByLabel('Reason', { exact: true }).fill('stock');
  await page.getByRole('button', { name: 'Filter' }).click();
  await expect(messages(page)).toHaveText([/out of stock/, /out of stock/]);
  await change(page, 'Discard the matching dead letters');
  await expect(page.getByRole('status')).toHaveText('Discarded 2 dead letters.');
  await expect(page.getByText('No dead letter matches.')).toBeVisible();
  await expect(link(page, 'Dead letters (1)')).toBeVisible();
});

test('a seek changes nothing before it is confirmed, and then what its preview said', async ({ page, server }) => {
  const topic = await server.topic('public/default/sought');
  await server.subscribe(topic, 'work');
  await server.publish(topic, numbered(20));
  await server.settle(topic, 'work', 8);
  await page.goto(server.page(`/topics/${topic}/subscriptions/work/seek`));
  await field(page, 'Move to').selectOption('latest');
  await button(page, 'Preview').click();
  await expect(stat(page, 'Skipped')).toHaveText('12');
  await button(page, 'Move the subscription').click();
  await expect(page.getByRole('dialog')).toContainText('12 messages are never delivered');
  await button(page, 'Cancel').click();

  await field(page, 'Move to').selectOption('offset');
  await field(page, 'Offset').fill('5');
  await button(page, 'Preview').click();
  await expect(stat(page, 'Delivered again')).toHaveText('3');
  await expect(stat(page, 'Backlog afterwards')).toHaveText('15');
  expect(await server.backlog(topic, 'work')).toBe(12);
  await change(page, 'Move the subscription');
  await expect(page.getByRole('status')).toHaveText('Moved work to 5.');
  expect(await server.backlog(topic, 'work')).toBe(15);
});

test('while the broker is gone the statistics stay and are called stale; after its restart the chart has a gap', async ({
  page,
  sandbox,
  expected,
}) => {
  expected.push(/ERR_(CONNECTION|EMPTY_RESPONSE)/, /^503 /);
  const server = await standalone(sandbox);
  const topic = await server.topic('public/default/orders');
  await server.subscribe(topic, 'work');
  await server.publish(topic, numbered(7));
  await page.goto(server.page(`/topics/${topic}/subscriptions/work?span=15m`));
  const chart = page.getByRole('slider', { name: /^Messages/ });
  // Until the 7 is a point of the past.
  const lagInChart = async () =>
    (await server.get('/console/lag?course_ms=900000')).subscriptions[0]?.course.at(-2).lag?.messages;
  await expect.poll(lagInChart, { timeout: 60_000 }).toBe(7);
  await server.settle(topic, 'work', 5);
  await expect(chart).toHaveAccessibleName(/last 2, at most 7; gap/);
  await expect(stat(page, 'Lag')).toHaveText('2');

  await server.kill();
  await expect(page.getByRole('alert')).toContainText(/^Stale since \d\d:\d\d:\d\d\. NO_ANSWER/);
  await expect(stat(page, 'Lag')).toHaveText('2');
  await look(page, '/stale');
  await server.start();
  await server.publish(topic, numbered(1));
  await expect(stat(page, 'Lag')).toHaveText('3');
  await expect(page.getByRole('alert')).toHaveCount(0);
  // A gap has replaced the 7.
  await expect(chart).toHaveAccessibleName(/last 3, at most 3; gap/);
  await chart.press('Home');
  await expect(chart).toHaveAttribute('aria-valuetext', /gap$/);
});

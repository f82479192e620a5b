import { createHash, randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { Page } from '@playwright/test';
import { numbered, ORDERS } from './support/data';
import { button, change, expect, field, link, messages, test } from './support/test';

const digest = (bytes: Buffer) => createHash('sha256').update(bytes).digest('hex');

async function download(page: Page, name: string) {
  const [file] = await Promise.all([page.waitForEvent('download'), button(page, name).click()]);
  return readFileSync(await file.path());
}

test('the newest messages come first, and earlier ones follow without a gap or a repeat', async ({ page, server }) => {
  const topic = await server.topic('public/default/tail');
  await server.publish(topic, numbered(120));
  await page.goto(server.page(`/topics/${topic}/messages`));
  await expect(messages(page)).toHaveCount(50);
  await button(page, 'Earlier messages').click();
  await expect(messages(page)).toHaveCount(100);
  await button(page, 'Earlier messages').click();
  await expect(messages(page).locator('code:first-child')).toHaveText(Array.from({ length: 120 }, (_, n) => `0:${119 - n}`));
  await expect(button(page, 'Earlier messages')).toHaveCount(0);
});

test('messages are read from an offset, or from a local time that the link has in UTC', async ({ page, server }) => {
  const topic = await server.topic('public/default/places');
  await server.publish(topic, numbered(5));
  const second = Math.floor((await server.peek(topic, 4)).publish_time_ms / 1000) * 1000 + 1000;
  await expect.poll(Date.now).toBeGreaterThan(second);
  await server.publish(topic, [{ value: 'later' }]);
  await page.goto(server.page(`/topics/${topic}/messages`));
  await field(page, 'From').selectOption('offset');
  await field(page, 'Offset').fill('3');
  await button(page, 'Search').click();
  await expect(messages(page)).toHaveText([/message 3/, /message 4/, /later/]);

  await field(page, 'From').selectOption('time');
  await field(page, 'Local time').fill(new Date(second + 5.5 * 3_600_000).toISOString().slice(0, 19).replace(/:00$/, ''));
  await button(page, 'Search').click();
  await expect(messages(page)).toHaveText([/later/]);
  expect(page.url()).toContain(`from=${new Date(second).toISOString().replace('.000', '')}`);
  await server.publish(topic, [{ value: 'newer' }]);
  await button(page, 'Check for new messages').click();
  await expect(messages(page)).toHaveText([/later/, /newer/]);
});

test('messages of all segments are filtered by key, header, text and JSON path', async ({ page, shop, expected }) => {
  const searches: [Record<string, string>, number][] = [
    [{ Key: 'customer-3' }, 17],
    [{ Header: 'region', 'Header value': 'us', Key: 'customer-0' }, 6],
    [{ Text: '"id":11' }, 11],
    [{ 'JSON path': '$.order.items[0].sku', 'JSON value': 'sku-4' }, 12],
  ];
  for (const [values, count] of searches) {
    await page.goto(shop.page(`/topics/${ORDERS}/messages`));
    await page.getByText('Header, JSON path, budget').click();
    for (const [label, value] of Object.entries(values)) await field(page, label).fill(value);
    await button(page, 'Search').click();
    await expect(page.getByText(`${count} matches`)).toBeVisible();
    await page.reload();
    await expect(messages(page)).toHaveCount(count);
  }
  expected.push(/^400 .*search$/);
  await field(page, 'JSON path').fill('$.[');
  await button(page, 'Search').click();
  await expect(page.getByRole('alert')).toContainText('INVALID_REQUEST');
});

test('a search stops at its budget, says how far it is, and goes on from there', async ({ page, server }) => {
  const topic = await server.topic('public/default/haystack');
  for (let n = 0; n < 6; n++) await server.publish(topic, [{ value: 'hay'.repeat(100_000) }]);
  await server.publish(topic, [{ value: 'a needle' }]);
  await page.goto(server.page(`/topics/${topic}/messages?text=needle&budget=1`));
  await expect(page.getByText('Nothing so far.')).toBeVisible();
  await expect(page.getByText(/^\d to go$/)).toBeVisible();
  await button(page, 'Continue').click();
  await expect(messages(page)).toHaveText([/a needle/]);
  await expect(page.getByText(/^looked at 7 /)).toBeVisible();
});

test('a message of 5 MiB is published from a file, shown cut, and downloaded and published again whole', async ({
  page,
  server,
}) => {
  const topic = await server.topic('public/default/large');
  // With its framing it is as large as a message may be.
  const buffer = randomBytes(5 * 2 ** 20 - 10);
  await page.goto(server.page(`/topics/${topic}/publish`));
  await field(page, 'Or a file').setInputFiles({ name: 'large.bin', mimeType: 'application/octet-stream', buffer });
  await button(page, 'Publish').click();
  await link(page, '0:0').click();
  await expect(page.getByText('Truncated: showing the first 64 KiB of 5 MiB.')).toBeVisible();
  expect(digest(await download(page, 'Download value'))).toBe(digest(buffer));
  await change(page, /^Publish again/);
  await expect(page.getByRole('status')).toHaveText('Published as 0:1.');
  expect(digest(Buffer.from((await server.peek(topic, 1)).value_base64, 'base64'))).toBe(digest(buffer));
  await link(page, 'Messages').click();
  await expect(messages(page)).toHaveText([/^0:1.*5 MiB$/, /^0:0.*5 MiB$/]);
});

test('markup in a body, a key, a header, a reason and a filter stays text', async ({ page, server }) => {
  const markup = '<img src=x onerror=alert(1)><script>alert(2)</script></pre><h1>big</h1>&amp;';
  const topic = await server.topic('public/default/markup');
  await server.subscribe(topic, 's');
  await server.publish(topic, [{ key: markup, value: `${markup}\u202e\u001b`, headers: { [markup]: markup } }]);
  await server.settle(topic, 's', 1, markup);
  await expect.poll(() => server.backlog(topic, 's')).toBe(0);
  for (const path of [`messages?text=${encodeURIComponent(markup)}`, 'subscriptions/s/dead-letters']) {
    await page.goto(server.page(`/topics/${topic}/${path}`));
    await messages(page).click();
    await expect(page.getByRole('group', { name: 'Value', exact: true })).toHaveText(`${markup}\\u202e\\u001b`);
    await expect(page.getByText(`${markup}: ${markup}`)).toBeVisible();
    await expect(messages(page).locator('summary > :nth-child(3)')).toContainText(markup);
    await expect(page.locator('main').locator('img, script, h1')).toHaveCount(1);
  }
});

test('what is published is stored as it was typed, and shown without rounding', async ({ page, server }) => {
  const topic = await server.topic('public/default/typed');
  const value = '{"wei":123456789012345678901234567890, "price":1.10}';
  await page.goto(server.page(`/topics/${topic}/publish`));
  await field(page, 'Value').fill(value);
  await field(page, 'Key').fill('käse');
  await field(page, 'Headers').fill('no header');
  await button(page, 'Publish').click();
  await expect(page.getByRole('alert')).toContainText('is not a header');
  await field(page, 'Headers').fill('hop: 1\nhop: a:b');
  await button(page, 'Publish').click();
  await link(page, '0:0').click();
  await expect(page.getByRole('group', { name: 'Value', exact: true })).toHaveText(
    '{ "wei": 123456789012345678901234567890, "price": 1.10 }',
  );
  const stored = { key: 'käse', value, headers: { hop: '1' }, more_headers: [{ name: 'hop', value: 'a:b' }] };
  expect(JSON.parse(String(await download(page, 'Download as JSON')))).toMatchObject(stored);
  await change(page, /^Publish again/);
  await expect(page.getByRole('status')).toHaveText('Published as 0:1.');
  expect(await server.peek(topic, 1)).toMatchObject(stored);
});

test('null, empty and binary values are distinguished, and a message that is not there is said to be missing', async ({
  page,
  server,
}) => {
  const topic = await server.topic('public/default/kinds');
  await server.publish(topic, [{ value: null }, { value: '' }, { value_base64: 'AP8=' }]);
  await page.goto(server.page(`/topics/${topic}/messages?from=earliest`));
  await expect(messages(page)).toHaveText([/null0 B$/, /empty0 B$/, /hex 00 ff2 B$/]);
  await page.goto(server.page(`/topics/${topic}/messages/0/3`));
  await expect(page.getByRole('alert')).toContainText('has no message 0:3');
});

test('JSON that is longer than a list shows is indented there all the same', async ({ page, server }) => {
  const topic = await server.topic('public/default/long-json');
  await server.publish(topic, [{ value: JSON.stringify({ items: numbered(1000, (n) => ({ n })) }) }]);
  await page.goto(server.page(`/topics/${topic}/messages`));
  await messages(page).click();
  await expect(page.getByText(/^Truncated: showing the first 4 KiB/)).toBeVisible();
  expect(await page.getByRole('group', { name: 'Value', exact: true }).textContent()).toMatch(/^\{\n {2}"items": \[\n {4}\{\n/);
});

test('a live tail shows what comes, misses nothing over a pause, and takes the conditions of a search', async ({
  page,
  server,
}) => {
  const topic = await server.topic('public/default/live');
  await server.publish(topic, [{ value: 'old' }]);
  await page.goto(server.page(`/topics/${topic}/messages`));
  await link(page, 'Live tail').click();
  await expect(page.getByText('Waiting for new messages.')).toBeVisible();
  await server.publish(topic, [{ value: 'first' }]);
  await expect(messages(page)).toHaveText([/first/]);
  await button(page, 'Pause').click();
  await server.publish(topic, [{ value: 'second' }]);
  await button(page, 'Resume').click();
  await expect(messages(page)).toHaveText([/second/, /first/]);

  await field(page, 'Text').fill('needle');
  await button(page, 'Search').click();
  await expect(page.getByText('0 matches')).toBeVisible();
  await server.publish(topic, [{ value: 'hay' }, { value: 'a needle' }]);
  await expect(messages(page)).toHaveText([/a needle/]);
});

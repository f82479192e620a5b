import { manyTopics, nth } from './support/data';
import { standalone } from './support/server';
import { expect, link, rows, test } from './support/test';

// Making them takes minutes, so CI asks for 10,000, which is the least.
const count = Number(process.env.GEMINGA_TOPICS ?? 100_000);

test('of very many topics only a window is asked for and rendered, and each can be reached', async ({ page, sandbox }) => {
  test.setTimeout(1_800_000);
  const server = await standalone(sandbox);
  await manyTopics(server, count);
  await server.publish(nth(7_777), [{ value: 'the only message' }]);
  const sizes = new Set<string | null>();
  page.on(
    'request',
    (request) => request.url().includes('/v1/console/topics') && sizes.add(new URL(request.url()).searchParams.get('page_size')),
  );
  await page.goto(server.page('/topics'));
  await expect(page.getByText(`${count.toLocaleString('en')} topics`)).toBeVisible();
  await expect(page.getByRole('table')).toHaveAttribute('aria-rowcount', String(count + 1));

  await page.getByRole('group', { name: 'Topics' }).press('End');
  await expect(link(page, new RegExp(`${nth(count - 1).slice(-7)}$`))).toBeInViewport();
  expect(await rows(page, 'Topics').count()).toBeLessThan(60);

  await page.goto(server.page('/topics?at=5432'));
  await link(page, /t005432$/).click({ trial: true });
  const table = await page.getByRole('group', { name: 'Topics' }).elementHandle();
  await link(page, /t005441$/).click();
  await expect(page.getByRole('heading', { level: 1 })).toHaveText('t005441');
  // A scroll event that arrives after the table is gone causes no error.
  await table!.evaluate((element) => element.dispatchEvent(new Event('scroll')));
  await page.goBack();
  await expect(link(page, /t005432$/)).toBeInViewport();

  await link(page, 'Size').click();
  await expect(rows(page, 'Topics').first()).toContainText('t007777');
  await page.getByRole('searchbox').fill('t00123');
  await expect(rows(page, 'Topics')).toHaveCount(10);
  expect(Math.max(...[...sizes].map(Number))).toBe(200);
});

// Prints measurements and asserts none. CPU is read from /proc, so it needs Linux.
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { setTimeout as pass } from 'node:timers/promises';
import type { Browser, Page } from '@playwright/test';
import { BILLING, manyTopics, ORDERS, shop } from '../tests/support/data';
import { type Server, standalone } from '../tests/support/server';
import { expect, link, loaded, test } from '../tests/support/test';

const CPU_SECONDS = 30;

function print(what: string, samples: number[]) {
  const sorted = samples.toSorted((a, b) => a - b).map((ms) => ms.toFixed(0));
  console.log(`${what}: median ${sorted[sorted.length >> 1]} ms (${sorted[0]} to ${sorted.at(-1)}, ${sorted.length} runs)`);
}

test('the first page after a start', async ({ browser, sandbox }) => {
  const [whole, ofPage] = [[], []] as [number[], number[]];
  for (let n = 0; n < 7; n++) {
    const page = await browser.newPage();
    const started = performance.now();
    const server = await standalone(sandbox);
    const ready = performance.now();
    await page.goto(server.url, { waitUntil: 'commit' });
    await page.waitForFunction(() => document.querySelector('.health'));
    whole.push(performance.now() - started);
    ofPage.push(performance.now() - ready);
    await page.close();
    await server.kill();
  }
  print('from the start of a new standalone to the sentence on health', whole);
  print('of that, from its being ready, with an empty cache', ofPage);
});

/** From a poll's call to the frame after its answer. Polls run at their normal interval, so they meet the server's caches as a user's do. */
const update = (page: Page) =>
  page.evaluate(
    () =>
      new Promise<number>((done) => {
        const observer = new PerformanceObserver((entries) => {
          const call = entries.getEntries().find((entry) => entry.name.includes('/console/topics'));
          if (!call) return;
          observer.disconnect();
          setTimeout(() => requestAnimationFrame(() => setTimeout(() => done(performance.now() - call.startTime))));
        });
        observer.observe({ type: 'resource' });
      }),
  );

/** In per cent of one core. */
async function cpu(server: Server): Promise<string> {
  const perSecond = Number(execFileSync('getconf', ['CLK_TCK'], { encoding: 'utf8' }));
  const ticks = () =>
    readFileSync(`/proc/${server.process.pid}/stat`, 'utf8')
      .split(') ')[1]!
      .split(' ')
      .slice(11, 13)
      .reduce((sum, one) => sum + Number(one), 0);
  const before = ticks();
  await pass(CPU_SECONDS * 1000);
  return `${(((ticks() - before) / perSecond / CPU_SECONDS) * 100).toFixed(1)} %`;
}

async function tenConsoles(browser: Browser, server: Server) {
  const paths = ['/', '/topics?sort=rate', '/subscriptions', `/topics/${ORDERS}`, BILLING];
  const pages = [];
  for (const path of [...paths, ...paths]) {
    // Each in a window of its own, so that none is hidden.
    const page = await browser.newPage();
    await page.goto(server.page(path));
    await loaded(page);
    pages.push(page);
  }
  const used = await cpu(server);
  await Promise.all(pages.map((page) => page.close()));
  return used;
}

for (const count of [100, 100_000]) {
  const topics = `${count.toLocaleString('en-US')} topics`;
  test(`an update of the list, and the broker’s CPU, at ${topics}`, async ({ browser, page, sandbox }) => {
    const server = await standalone(sandbox);
    await manyTopics(server, count);
    await page.goto(server.page('/topics'));
    await expect(page.getByText(topics)).toBeVisible();
    for (const order of ['Topic', 'Backlog']) {
      await link(page, order).click();
      await update(page);
      const samples = [];
      for (let n = 0; n < 9; n++) samples.push(await update(page));
      print(`an update of the list at ${topics}, sorted by ${order.toLowerCase()}`, samples);
    }
    await page.goto('about:blank');
    await shop(server);
    const idle = await cpu(server);
    console.log(
      `CPU of the standalone at ${topics}, of one core over ${CPU_SECONDS} s: ${await tenConsoles(browser, server)} with ten consoles, ${idle} with none`,
    );
  });
}

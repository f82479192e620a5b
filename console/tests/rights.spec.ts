import type { Page, Request } from '@playwright/test';
import { BILLING, ORDERS, PAGES, shop } from './support/data';
import { Sandbox } from './support/processes';
import { type Server, standalone } from './support/server';
import { button, change, expect, field, link, loaded, logIn, row, rows, test } from './support/test';

let sandbox: Sandbox, server: Server;
test.beforeAll(async () => {
  server = await standalone((sandbox = new Sandbox()), ['--auth', 'on']);
  await shop(server);
  await server.subscribe(await server.topic('other/place/secret'), 'hidden');
});
test.afterAll(() => sandbox.clear());
// Any refusal after the log-in fails the test.
test.beforeEach(({ expected }) => void expected.push(/^401 .*whoami$/));

const CHANGES = /^(Create|Delete|Publish|Set|Replay|Discard|Cancel|Move|Drain|Add|Remove|Revoke|Disable|Edit|Purge)/;

/** Goes to every page, also those that no link offers, and gives the changes that are offered there. */
async function offered(page: Page): Promise<string[]> {
  const found = new Set<string>();
  const calls = new Set<Request>();
  const ended = (request: Request) => calls.delete(request);
  page
    .on('request', (request) => calls.add(request))
    .on('requestfinished', ended)
    .on('requestfailed', ended);
  for (const path of Object.keys(PAGES).filter((path) => !path.includes('long'))) {
    await page.evaluate((url) => history.pushState(null, '', url), server.page(path));
    // Settled: no call is under way, also after the page has rendered the last answer.
    await expect
      .poll(
        async () => {
          const before = calls.size;
          await page.evaluate(async () => {
            for (let n = 0; n < 3; n++) await new Promise(requestAnimationFrame);
          });
          return before + calls.size + (await page.locator('.loading').count());
        },
        { intervals: [20] },
      )
      .toBe(0);
    await expect(page.getByRole('alert'), path).toHaveCount(0);
    await expect(page.locator('main')).not.toContainText('secret');
    for (const text of await button(page, CHANGES).allInnerTexts()) found.add(text);
  }
  return [...found].sort();
}

const PEOPLE: Record<string, string[]> = {
  'view acme': [],
  [`publish ${ORDERS}`]: ['Publish'],
  [`consume ${ORDERS}`]: ['Cancel', 'Create a subscription', 'Move', 'Purge'],
  [`consume ${ORDERS}:billing`]: ['Cancel', 'Move', 'Purge'],
  'admin acme': [
    'Add a grant',
    'Cancel',
    'Create a subscription',
    'Create a token',
    'Create a topic',
    'Create a user',
    'Delete',
    'Discard',
    'Edit',
    'Move',
    'Publish',
    'Publish again',
    'Purge',
    'Remove',
    'Replay',
    'Set',
  ],
};

Object.entries(PEOPLE).forEach(([grant, changes], n) =>
  test(`who has ${grant} is refused no call, sees no other tenant, and is offered only what it allows`, async ({ page }) => {
    await logIn(page, server.page('/'), await server.user(`person-${n}`, grant));
    await expect(rows(page, 'Your grants')).toHaveCount(1);
    await expect(link(page, 'Cluster')).toHaveCount(0);
    expect(await offered(page)).toEqual(changes);
  }),
);

test('who has one subscription finds it from the overview, and its page works', async ({ page }) => {
  await logIn(page, server.page('/'), await server.user('narrow', `consume ${ORDERS}:billing`));
  await expect(rows(page, 'Highest consumer lag')).toHaveText([/billing/]);
  await rows(page, 'Your grants').getByRole('link').click();
  await expect(page).toHaveURL(server.page(BILLING));
  await loaded(page, 'no consumer');
  await link(page, /^Dead letters/).click();
  await expect(page.getByText(`the role consume on ${ORDERS}~billing~dlq`)).toBeVisible();
});

test('a tenant’s admin cannot raise the tenant’s limits, and a name outside the tenant is stopped before the call', async ({
  page,
}) => {
  await logIn(page, server.page(`/topics/${ORDERS}/policies`), await server.user('boss', 'admin acme'));
  await expect(button(page, 'Set ttl_ms')).toBeVisible();
  await expect(button(page, /^Set .*_(per_s|max)$/)).toHaveCount(0);
  await page.goto(server.page('/topics'));
  await change(page, 'Create a topic', { Name: 'other/place/mine' });
  await expect(page.getByRole('alert')).toContainText('you may not create on other/place/mine');
});

test('a tenant’s admin makes a token for a user of that tenant', async ({ page }) => {
  await logIn(page, server.page('/access'), await server.user('owner', 'admin other'));
  await change(page, 'Create a token', { Principal: 'user:other/shop' });
  await expect(row(page, 'Principals', 'user:other/shop')).toBeVisible();
  await expect(rows(page, 'Principals')).toHaveCount(1);
});

test('an admin gives and takes grants and tokens, locks out, and checks a right', async ({ page }) => {
  await logIn(page, server.page('/access'), server.token!);
  await field(page, 'Who').fill('user:new');
  await field(page, 'On').fill('other/place/secret');
  await button(page, 'Check').click();
  const answer = page.getByRole('region', { name: 'Check a permission' }).locator('.badge');
  await expect(answer).toHaveText('no');
  await change(page, 'Add a grant', { Principal: 'user:new', Role: 'consume', Scope: 'other' });
  await expect(answer).toHaveText('yes');

  await change(page, 'Create a token', { Principal: 'user:new' });
  const token = await page
    .getByRole('group', { name: /shown only once/ })
    .locator('pre')
    .innerText();
  const status = async () =>
    (await fetch(`${server.url}/v1/topics/other/place/secret`, { headers: { authorization: `Bearer ${token}` } })).status;
  expect(await status()).toBe(200);
  await change(page, 'Disable user:new');
  await expect(row(page, 'Principals', 'user:new')).toContainText('disabled');
  expect(await status()).not.toBe(200);
  await change(page, 'Enable user:new');
  await change(page, 'Remove user:new consume other');
  await expect.poll(status).toBe(403);
  await change(page, /^Revoke \w+ of user:new$/);
  await expect.poll(status).toBe(401);
});

import { test as base, expect, type Locator, type Page } from '@playwright/test';
import { shop } from './data';
import { Sandbox } from './processes';
import { type Server, standalone } from './server';

export { expect };

type Fixtures = {
  sandbox: Sandbox;
  /** A test fails at any error of the page, violation of its policy, or failed call, unless it names that here. */
  expected: RegExp[];
};
type Shared = {
  /** With the data of `shop`, which no test changes. */
  shop: Server;
  /** For tests that make topics of their own. */
  server: Server;
};

const shared =
  (fill?: (server: Server) => Promise<void>) =>
  async ({}, use: (server: Server) => Promise<void>) => {
    const sandbox = new Sandbox();
    try {
      const server = await standalone(sandbox, ['--http-hosts', 'console.test']);
      await fill?.(server);
      await use(server);
    } finally {
      await sandbox.clear();
    }
  };

export const test = base.extend<Fixtures, Shared>({
  shop: [shared(shop), { scope: 'worker' }],
  server: [shared(), { scope: 'worker' }],
  sandbox: async ({}, use, info) => {
    const sandbox = new Sandbox();
    await use(sandbox);
    if (info.status !== info.expectedStatus) await info.attach('servers', { body: sandbox.log });
    await sandbox.clear();
  },
  expected: ({}, use) => use([]),
  // It needs `sandbox` so that its servers outlive it.
  page: async ({ page, expected, sandbox: _ }, use) => {
    const troubles: string[] = [];
    await page.addInitScript(() =>
      addEventListener('securitypolicyviolation', (event) => console.error(`violated: ${event.violatedDirective}`)),
    );
    page.on('pageerror', (error) => troubles.push(`${error.stack}`));
    page.on('dialog', (dialog) => (troubles.push(`dialog: ${dialog.message()}`), dialog.dismiss()));
    page.on('response', (response) => response.status() >= 400 && troubles.push(`${response.status()} ${response.url()}`));
    page.on(
      'console',
      (said) => said.type() === 'error' && !said.text().includes('responded with a status of') && troubles.push(said.text()),
    );
    await use(page);
    expect(troubles.filter((trouble) => !expected.some((one) => one.test(trouble)))).toEqual([]);
    if (test.info().status === 'passed') await page.close();
  },
});

export const button = (within: Page | Locator, name: string | RegExp) => within.getByRole('button', { name, exact: true });
export const link = (within: Page | Locator, name: string | RegExp) => within.getByRole('link', { name, exact: true });
export const field = (within: Page | Locator, label: string) =>
  within.getByLabel(label, { exact: true }).and(within.locator('input, select, textarea'));
export const rows = (page: Page, table: string) =>
  page.getByRole('table', { name: table, exact: true }).locator('tbody tr:not([aria-hidden])');
export const row = (page: Page, table: string, text: string | RegExp) => rows(page, table).filter({ hasText: text });
export const stat = (page: Page, label: string) =>
  page
    .locator('.stats > div')
    .filter({ has: page.getByText(label, { exact: true }) })
    .locator('dd')
    .first();
export const messages = (page: Page) => page.getByRole('list', { name: 'Messages' }).locator('> li');

/** Opens the dialog of a change, fills it in, and confirms. */
export async function change(page: Page, title: string | RegExp, values: Record<string, string> = {}) {
  await button(page, title).click();
  const dialog = page.getByRole('dialog');
  for (const [label, value] of Object.entries(values)) {
    const input = dialog.getByLabel(label, { exact: true });
    if (await input.evaluate((element) => element.tagName === 'SELECT')) await input.selectOption(value);
    else await input.fill(value);
  }
  await dialog.getByRole('button').last().click();
}

export async function logIn(page: Page, url: string, token: string) {
  await page.goto(url);
  await field(page, 'Token').fill(token);
  await button(page, 'Log in with the token').click();
  await expect(button(page, 'Log out')).toBeVisible();
}

/** Waits until no part of the page waits for its first answer. */
export async function loaded(page: Page, text?: string) {
  await expect(page.locator('main')).toContainText(text ?? /./);
  await expect(page.locator('.loading')).toHaveCount(0);
}

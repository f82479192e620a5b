import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Page } from '@playwright/test';
import { parse } from 'yaml';
import { BILLING, LONG, ORDERS, PAGES, shop } from './support/data';
import { ROOT } from './support/processes';
import { standalone } from './support/server';
import { button, expect, field, loaded, test } from './support/test';

/** The texts of all dialogs of a page. */
async function snippets(page: Page): Promise<string[]> {
  const all = [];
  for (const opener of await button(page, 'Copy as…').all()) {
    await opener.click();
    const texts = page.getByRole('dialog').locator('pre');
    await expect(texts.first()).toBeVisible();
    all.push(...(await texts.allTextContents()));
    await button(page, 'Close').click();
  }
  return all;
}

test('every command that a page offers runs in a shell', async ({ page, sandbox }) => {
  test.slow(); // it visits every page
  const server = await standalone(sandbox);
  await shop(server);
  const commands = new Set<string>();
  for (const [path, text] of Object.entries(PAGES)) {
    await page.goto(server.page(path));
    await loaded(page, text);
    for (const text of await snippets(page)) if (!text.startsWith('apiVersion')) commands.add(text);
  }
  expect(commands.size).toBeGreaterThan(20);
  for (const line of commands) {
    // A reader would follow its topic for ever.
    const ran = sandbox.shell(line.includes('--reader') ? `${line} --exit-when-empty` : line);
    // Only the user has the file that this word stands for.
    await (line.includes(' FILE') ? expect(ran).rejects.toThrow('FILE cannot be used') : ran);
  }
});

test('a copied command carries quotes, line ends and names that begin with a dash', async ({
  page,
  server,
  sandbox,
  context,
}) => {
  await context.grantPermissions(['clipboard-read', 'clipboard-write']);
  const topic = await server.topic('-odd/~/-n');
  const [value, key] = [`it's "$(echo no)" \`no\` \\n %s\n!second line`, "-k 'x'"];
  await page.goto(server.page(`/topics/${topic}/publish`));
  await field(page, 'Value').fill(value);
  await field(page, 'Key').fill(key);
  await button(page.locator('form'), 'Copy as…').click();
  await button(page, 'Copy').click();
  await expect(button(page, 'Copied')).toBeVisible();
  await sandbox.shell(await page.evaluate(() => navigator.clipboard.readText()));
  expect(await server.peek(topic, 0)).toMatchObject({ value, key });
});

type Schema = { type: string; properties?: Record<string, Schema>; required?: string[]; enum?: string[]; pattern?: string };

function fits(value: any, schema: Schema | undefined, at: string) {
  expect(schema, `${at} is a field`).toBeDefined();
  expect(Number.isInteger(value) ? 'integer' : typeof value, at).toBe(schema!.type);
  if (schema!.enum) expect(schema!.enum).toContain(value);
  if (schema!.pattern) expect(value).toMatch(new RegExp(schema!.pattern));
  if (typeof value !== 'object') return;
  expect(Object.keys(value)).toEqual(expect.arrayContaining(schema!.required ?? []));
  for (const [name, inner] of Object.entries(value)) fits(inner, schema!.properties?.[name], `${at}.${name}`);
}

test('copied YAML says what the server has, and fits the operator’s definitions', async ({ page, shop }) => {
  const specs = [];
  for (const [path, text] of [
    [`/topics/${ORDERS}`, 'billing'],
    [`/topics/${LONG}`, 'standalone'],
    [BILLING, 'Attempts'],
    ['/access', 'Remove'],
  ] as const) {
    await page.goto(shop.page(path));
    await loaded(page, text);
    for (const { apiVersion, kind, metadata, spec } of (await snippets(page))
      .filter((text) => text.startsWith('apiVersion'))
      .map((text) => parse(text))) {
      // Without the lines that only Helm reads.
      const text = readFileSync(join(ROOT, `charts/geminga-operator/templates/crds/${kind.toLowerCase()}s.yaml`), 'utf8').replace(
        /^.*\{\{.*$/gm,
        '',
      );
      const {
        group,
        versions: [version],
      } = parse(text).spec;
      expect(apiVersion).toBe(`${group}/${version.name}`);
      expect(metadata.name).toMatch(/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/);
      fits(spec, version.schema.openAPIV3Schema.properties.spec, kind);
      specs.push(spec);
    }
  }
  for (const spec of [
    {
      namespace: 'acme/shop',
      name: 'orders',
      segments: 2,
      policies: { backlogQuotaBytes: 2 ** 30, backlogAction: 'EvictOldest' },
    },
    { topic: ORDERS, name: 'billing', type: 'Shared', start: 'Earliest', attemptsMax: 5, backoffMs: 1000 },
    { principal: 'user:shop', role: 'publish', scope: ORDERS },
  ])
    expect(specs).toContainEqual(expect.objectContaining(spec));
});

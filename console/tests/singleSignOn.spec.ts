import type { Page } from '@playwright/test';
import type { Sandbox } from './support/processes';
import { auth0, entra, keycloak, LIFETIME_S, mockIssuer, type Product } from './support/products';
import { standalone } from './support/server';
import { button, expect, field, row, test } from './support/test';

const AUTH0 = 'audience=https://mq.example groups_claim=permissions scopes=offline_access';
const ENTRA = 'audience=api-id subject_claim=oid groups_claim=roles scopes=profile+offline_access';
const KEYCLOAK = 'groups_claim=/realm_access/roles';
// Only access tokens name the group, so a grant to it shows which token the console uses.
const SETUPS: [title: string, product: Product, fields: string, granted: string][] = [
  ['Auth0, access token', auth0, `${AUTH0} login_params=audience=https://mq.example`, 'group:corp:ops'],
  ['Auth0, ID token', auth0, AUTH0, 'oidc:corp:auth0|7'],
  ['Entra, access token', entra, `${ENTRA}+api://api-id/access`, 'group:corp:ops'],
  ['Entra, ID token', entra, ENTRA, 'oidc:corp:ann-id'],
  ['Keycloak, access token', keycloak, `${KEYCLOAK} scopes=mq`, 'group:corp:ops'],
  ['Keycloak, ID token', keycloak, KEYCLOAK, 'oidc:corp:ann-id'],
];

let corp: Awaited<ReturnType<typeof mockIssuer>>;
test.beforeEach(({ expected }) => void expected.push(/^401 .*whoami$/));
test.afterEach(() => corp.close());

async function logIn(page: Page, sandbox: Sandbox, product: Product, fields: string, granted: string) {
  corp = await mockIssuer(product);
  const server = await standalone(sandbox, [
    '--auth',
    'on',
    '--auth-issuers',
    `name=corp url=${corp.url} client_id=console ${fields}`,
  ]);
  await server.topic('public/default/orders');
  await server.post('/grants', { principal: granted, role: 'manage', scope: 'public' });
  await page.goto(server.page('/topics'));
  await button(page, 'Log in with corp').click();
  await expect(row(page, 'Topics', 'orders')).toBeVisible();
  return server;
}

const stored = (page: Page, key: string) => page.evaluate((key) => sessionStorage.getItem(key), key);

/** Moves the browser's clock to this part of the first token's lifetime, and has the page ask for its data. */
async function age(page: Page, part: number) {
  await page.clock.setFixedTime(Date.now() + part * LIFETIME_S * 1000);
  await page.evaluate(() => document.dispatchEvent(new Event('visibilitychange')));
}

for (const [title, product, fields, granted] of SETUPS) {
  test(`console and services share an issuer, and a renewal leaves a form as it is: ${title}`, async ({ page, sandbox }) => {
    const server = await logIn(page, sandbox, product, fields, granted);
    const service = await fetch(`${server.url}/v1/auth/whoami`, { headers: { authorization: `Bearer ${corp.serviceToken()}` } });
    expect(await service.text()).toContain('oidc:corp:shop');

    await button(page, 'Create a topic').click();
    await field(page.getByRole('dialog'), 'Name').fill('public/default/half');
    const first = await stored(page, 'geminga.token');
    await age(page, 0.8);
    await expect.poll(() => stored(page, 'geminga.token')).not.toBe(first);
    const created = page.waitForRequest((request) => request.method() === 'POST');
    await expect(field(page.getByRole('dialog'), 'Name')).toHaveValue('public/default/half');
    const second = await stored(page, 'geminga.token');
    await page.getByRole('dialog').getByRole('button').last().click();
    expect((await created).headers().authorization).toBe(`Bearer ${second}`);
    expect((await (await created).response())?.ok()).toBe(true);
    expect(corp.state.renewals).toBe(1);

    await button(page, 'Log out').click();
    expect(await page.evaluate(() => sessionStorage.length)).toBe(0);
  });
}

test('a renewal is tried again while the issuer is down, and given up when it refuses', async ({ page, sandbox, expected }) => {
  expected.push(/^(400|503) .*\/token$/);
  await logIn(page, sandbox, keycloak, KEYCLOAK, 'oidc:corp:ann-id');
  corp.state.isDown = true;
  await age(page, 1.001);
  await expect(page.getByText('the issuer corp does not answer').first()).toBeVisible();
  const postponed = await stored(page, 'geminga.renewal');
  corp.state.isDown = false;
  await age(page, 1.005);
  await expect.poll(() => stored(page, 'geminga.renewal')).not.toBe(postponed);
  expect(corp.state.renewals).toBe(1);
  corp.endSessions();
  await age(page, 1.8);
  await expect.poll(() => stored(page, 'geminga.renewal')).toBeNull();
  // The broker's clock has not moved, so it still accepts the last token.
  await expect(row(page, 'Topics', 'orders')).toBeVisible();
});

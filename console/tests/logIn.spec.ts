import { issuer } from './support/issuer';
import { freePort } from './support/processes';
import { standalone } from './support/server';
import { button, change, expect, field, link, logIn, row, test } from './support/test';

test.beforeEach(({ expected }) => void expected.push(/^401 .*whoami$/));

test('a pasted token opens the link that was asked for, stays out of addresses, and goes at log-out', async ({
  page,
  sandbox,
}) => {
  const server = await standalone(sandbox, ['--auth', 'on']);
  await server.topic('public/default/orders');
  const urls: string[] = [];
  page.on('request', (request) => urls.push(request.url()));
  await page.goto(server.page('/topics?q=ord'));
  await field(page, 'Token').fill('not-a-token');
  await button(page, 'Log in with the token').click();
  await expect(page.getByRole('alert')).toContainText('UNAUTHENTICATED');
  await logIn(page, page.url(), ` ${server.token} `);
  await page.reload();
  await expect(row(page, 'Topics', 'orders')).toBeVisible();
  await expect(page).toHaveURL(server.page('/topics?q=ord'));
  expect(urls.join(' ')).not.toContain(server.token);
  expect(await page.evaluate(() => localStorage.length + document.cookie.length)).toBe(0);
  await button(page, 'Log out').click();
  await expect(page.getByRole('heading')).toHaveText('Log in to Geminga');
  expect(await page.evaluate(() => sessionStorage.length)).toBe(0);
});

test('an admin creates a user and rotates its password, with which it logs in', async ({ page, sandbox }) => {
  const server = await standalone(sandbox, ['--auth', 'on']);
  await logIn(page, server.page('/access'), server.token!);
  await change(page, 'Create a user', { Principal: 'user:ann', Password: 'old', 'Secret key': 'key', 'Login name': 'ann@corp' });
  await expect(row(page, 'Principals', 'logs in as ann@corp')).toContainText('secret key');
  await change(page, 'Edit user:ann', { Password: 'new: wörd' });
  await change(page, /^Revoke the secret key/);
  await expect(row(page, 'Principals', 'user:ann')).not.toContainText('secret key');
  await button(page, 'Log out').click();
  await field(page, 'User').fill('ann@corp');
  await field(page, 'Password').fill('old');
  await button(page, 'Log in with the password').click();
  await expect(page.getByRole('alert')).toContainText('the user or the password is wrong');
  await field(page, 'Password').fill('new: wörd');
  await button(page, 'Log in with the password').click();
  await expect(button(page, 'Log out')).toBeVisible();
});

test('a token that ends is said to have ended, and its data leaves the page', async ({ page, sandbox, expected }) => {
  expected.push(/^401 /);
  const server = await standalone(sandbox, ['--auth', 'on']);
  await server.topic('public/default/orders');
  await logIn(page, server.page('/topics'), await server.user('ann', 'view /'));
  await expect(row(page, 'Topics', 'orders')).toBeVisible();
  await server.call('DELETE', '/principals?name=user:ann');
  await expect(page.getByRole('heading')).toHaveText('Your session has ended');
  await expect(page.getByRole('alert')).toContainText('UNAUTHENTICATED');
  await expect(page.getByText('orders')).toHaveCount(0);
});

test('anonymous with a grant is asked for no log-in', async ({ page, sandbox }) => {
  const server = await standalone(sandbox, ['--auth', 'on']);
  await server.topic('public/default/orders');
  await server.post('/grants', { principal: 'anonymous', role: 'view', scope: 'public' });
  await page.goto(server.page('/topics'));
  await expect(row(page, 'Topics', 'orders')).toBeVisible();
  await button(page, 'Log in').click();
  await button(page, 'Continue without logging in').click();
  await expect(row(page, 'Topics', 'orders')).toBeVisible();
});

test('in the mode observe a log-in is offered, and ends being read-only', async ({ page, sandbox }) => {
  const server = await standalone(sandbox, ['--auth', 'observe', '--http-hosts', 'console.test']);
  const token = await server.user('ann', 'admin /');
  await page.goto(server.page('/topics').replace('127.0.0.1', 'console.test'));
  await expect(page.getByRole('banner')).toContainText('Log in to make changes.');
  await button(page, 'Log in').click();
  await field(page, 'Token').fill('not-a-token');
  await button(page, 'Log in with the token').click();
  await expect(page.getByRole('alert')).toContainText('UNAUTHENTICATED');
  await field(page, 'Token').fill(token);
  await button(page, 'Log in with the token').click();
  await expect(button(page, 'Create a topic')).toBeVisible();
  await expect(page.getByRole('banner')).not.toContainText('Read-only');
});

for (const [accessTokens, audience, used] of [
  ['jwt', 'geminga', 'access token'],
  ['opaque', 'console', 'ID token'],
] as const) {
  test(`a log-in at an issuer with ${accessTokens} access tokens uses the ${used}, and leads back to the link`, async ({
    page,
    sandbox,
  }) => {
    const port = await freePort();
    const corp = await issuer(`http://127.0.0.1:${port}`, accessTokens);
    try {
      const server = await standalone(
        sandbox,
        ['--auth', 'on', '--auth-issuers', `name=corp url=${corp.url} client_id=console audience=${audience}`],
        port,
      );
      await server.topic('public/default/orders');
      await server.post('/grants', { principal: 'oidc:corp:ann', role: 'view', scope: 'public' });
      const opened = server.page('/topics?q=ord&sort=size');
      await page.goto(opened);
      await button(page, 'Log in with corp').click();
      await link(page, 'Refuse').click();
      await expect(page.getByRole('alert')).toContainText('the issuer says: ann said no');
      await button(page, 'Log in with corp').click();
      await link(page, 'I am Ann').click();
      await expect(row(page, 'Topics', 'orders')).toBeVisible();
      await expect(page).toHaveURL(opened);
      await expect(page.getByRole('banner')).toContainText('oidc:corp:ann');

      await button(page, 'Log out').click();
      await page.goto(server.page('/callback?code=made-up&state=made-up'));
      await expect(page.getByRole('alert')).toContainText('no login was started in this tab');
    } finally {
      corp.close();
    }
  });
}

import { look } from './support/look';
import { type Server, standalone } from './support/server';
import { expect, link, logIn, row, rows, test } from './support/test';

/** Starts a tenant's consumer, which has a stream for each segment. */
async function consume(server: Server, tenant: string, segments: number) {
  const topic = await server.topic(`${tenant}/a/t`, segments);
  const token = await server.user(`${tenant}/app`, `consume ${topic}`);
  server.sandbox.spawn(
    [`GEMINGA_SERVER=${server.url}`, `GEMINGA_TOKEN=${token}`, 'geminga', 'consume', topic, '-s', 's', '--from=earliest'],
    'env',
  );
}

test('memory is listed by tenant and kind, the largest first, within the caller’s grants', async ({
  page,
  sandbox,
  expected,
}) => {
  expected.push(/^401 .*whoami$/);
  const server = await standalone(sandbox, ['--auth', 'on', '--memory-limit-bytes', '512MiB']);
  await consume(server, 'acme', 1);
  await consume(server, 'beta', 16);
  await logIn(page, server.page('/tenants'), server.token!);
  await link(page, 'Memory').click();
  await expect(row(page, 'Memory by tenant', 'streams')).toHaveText([/^betastandalone.*streams \d+ KiB/, /^acme/]);
  await expect(rows(page, 'Memory by broker')).toHaveText([/^standalone.*512 MiB/]);
  await look(page, '/memory in use');
  await page.getByRole('searchbox').fill('bet');
  await expect(rows(page, 'Memory by tenant')).toHaveText([/^beta/]);

  await page.getByRole('button', { name: 'Log out' }).click();
  await logIn(page, server.page('/memory'), await server.user('ann', 'view acme', 'view beta/a'));
  await expect(rows(page, 'Memory by tenant')).toHaveText([/^acme/]);
  await expect(rows(page, 'Memory by broker')).toHaveCount(0);
});

import { KafkaClient } from './support/kafka';
import { look } from './support/look';
import { freePort, type Sandbox } from './support/processes';
import { type Server, standalone } from './support/server';
import { expect, link, loaded, logIn, rows, stat, test } from './support/test';

const ORDERS = 'public/default/orders';

/** The source is the Kafka listener of a second standalone. */
async function mirrored(sandbox: Sandbox, flags: string[] = []) {
  const port = await freePort();
  const source = await standalone(sandbox, ['--kafka-listen', `127.0.0.1:${port}`]);
  await source.topic(ORDERS);
  await new KafkaClient(port, 'invoicer').commit('billing', 'orders');
  await source.publish(ORDERS, [{ value: 'first' }, { value: 'second' }]);
  const server = await standalone(sandbox, flags);
  const kafka = { bootstrap_servers: [`127.0.0.1:${port}`], namespace: 'public/default', skip_acls: true };
  await server.post('/mirrors', { name: 'old', spec: { kafka } });
  await expect.poll(() => server.get('/mirrors/old')).toMatchObject({ topics: [{ partitions: [{ end: 2 }] }] });
  return { source, server };
}

test('the commands on a mirror’s page complete a move', async ({ page, sandbox }) => {
  const { server } = await mirrored(sandbox);
  async function next(title: string): Promise<string> {
    const text = page.getByRole('group', { name: title }).locator('pre');
    await expect(text).toBeVisible();
    return text.innerText();
  }
  await page.goto(server.page('/cluster'));
  await link(page, 'Mirrors').click();
  await expect(rows(page, 'Mirrors')).toHaveText([/^oldcopying.*public\/default/]);
  await link(page, 'old').click();
  await expect(stat(page, 'To copy')).toHaveText('0');
  await expect(rows(page, 'Groups')).toHaveText([/^billing.*not yet$/]);
  await look(page, '/a mirror');

  await link(page, 'orders').click();
  await expect(page.getByText('standby', { exact: true })).toBeVisible();
  await look(page, '/a standby topic');
  await link(page, 'old').click();
  await sandbox.shell(await next('Move the group billing'));
  await sandbox.shell((await next('Move the producers')).replace(' --dry-run', ''));
  const remove = await next('Delete the mirror');
  await expect(rows(page, 'Topics')).toHaveText([/^orderspromoted/]);

  await link(page, 'orders').click();
  await loaded(page, 'Segments');
  await expect(page.getByText('standby', { exact: true })).toHaveCount(0);
  await sandbox.shell(remove);
  await page.goto(server.page('/mirrors'));
  await loaded(page, 'There are no mirrors');
});

test('a mirror whose source is down does not look complete', async ({ page, sandbox }) => {
  const { source, server } = await mirrored(sandbox);
  await source.kill();
  await page.goto(server.page('/mirrors/old'));
  await expect(page.locator('h1 + .badge')).toHaveText('failing');
  await expect(stat(page, 'To copy')).toContainText('unknown');
  await expect(page.getByRole('group', { name: 'Check the source' })).toContainText('geminga mirror check old');
});

test('a viewer sees that a topic is on standby, but not its mirror', async ({ page, sandbox, expected }) => {
  expected.push(/^401 .*whoami$/);
  const { server } = await mirrored(sandbox, ['--auth', 'on']);
  await logIn(page, server.page(`/topics/${ORDERS}`), await server.user('viewer', 'view /'));
  await loaded(page, 'The mirror old copies this topic');
  await expect(link(page, 'old')).toHaveCount(0);
  await page.goto(server.page('/mirrors/old'));
  await loaded(page, 'the role admin on /');
});

test('the commands on a standby’s page force a promotion, fail back and switch', async ({ page, sandbox }) => {
  const [east, west] = [await standalone(sandbox), await standalone(sandbox)];
  const state = page.locator('h1 + .badge');
  const follow = (at: Server, other: Server) =>
    at.post('/mirrors', { name: 'dr', spec: { geminga: { urls: [other.url], namespaces: ['public/default'], round_ms: 100 } } });
  async function run(title: string) {
    const text = page.getByRole('group', { name: title }).locator('pre');
    await expect(text).toBeVisible();
    await sandbox.shell((await text.innerText()).replace(' --dry-run', ''));
  }
  await east.topic(ORDERS);
  await east.publish(ORDERS, [{ value: 'copied' }]);
  await follow(west, east);
  await follow(east, west);
  await expect.poll(() => west.get('/mirrors/dr')).toMatchObject({ topics: [{ partitions: [{ end: 1 }] }] });
  await west.kill();
  await east.publish(ORDERS, [{ value: 'uncopied' }]);
  await east.kill();
  await west.start();

  await page.goto(west.page('/mirrors/dr'));
  await expect(stat(page, 'To copy')).toContainText('unknown');
  await run('Promote only if the source is lost');
  await expect(state).toHaveText('forced');

  await east.start();
  await page.goto(east.page('/mirrors/dr'));
  await expect(state).toHaveText('needs-fail-back');
  await expect(stat(page, 'Lag')).toHaveCount(0);
  await run('Fail back');
  await expect(rows(page, 'Saved by a fail-back')).toHaveText([/public\/default-tail\/orders10$/]);
  await expect(link(page, ORDERS)).toHaveAttribute('href', `/console/topics/${ORDERS}`);
  await look(page, '/a standby cluster');
  await link(page, ORDERS).click();
  await loaded(page, 'This namespace is on standby');
  await page.goBack();
  await run('Switch when you need to');
  await expect(state).toHaveText('writable');
});

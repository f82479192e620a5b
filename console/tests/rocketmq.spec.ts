import { freePort } from './support/processes';
import { standalone } from './support/server';
import { expect, row, stat, test } from './support/test';
import { sized, Wire } from './support/wire';

const SEND_MESSAGE = 10;

test('a remoting producer is listed, and its topic counts its scheduled message', async ({ page, sandbox }) => {
  const port = await freePort();
  const server = await standalone(sandbox, ['--rocketmq-listen', `127.0.0.1:${port}`]);
  const topic = await server.topic('public/default/orders');
  const extFields = {
    producerGroup: 'shop',
    topic: 'orders',
    queueId: '0',
    sysFlag: '0',
    flag: '0',
    bornTimestamp: String(Date.now()),
    properties: 'TIMER_DELAY_SEC\x013600\x02',
  };
  const header = JSON.stringify({ code: SEND_MESSAGE, language: 'JAVA', version: 0, opaque: 1, flag: 0, extFields });
  const wire = new Wire(port);
  wire.socket.write(sized(sized(Buffer.from(header)), Buffer.from('later')));
  const answerBytes = (await wire.read(8)).readInt32BE(4);
  expect(JSON.parse((await wire.read(answerBytes)).toString())).toMatchObject({ code: 0 });

  await page.goto(server.page(`/topics/${topic}`));
  await expect(stat(page, 'Scheduled')).toHaveText('1');
  await page.goto(server.page('/clients'));
  await expect(row(page, 'Clients', 'RocketMQ')).toHaveCount(1);
});

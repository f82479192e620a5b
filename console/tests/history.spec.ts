import { numbered } from './support/data';
import { incident, ORDERS, TRACE } from './support/incident';
import { look } from './support/look';
import { button, expect, field, link, row, rows, test } from './support/test';

test('after a restart an order is found by its trace, with its state in the subscriptions of several protocols', async ({
  page,
  sandbox,
}) => {
  const { server, brokers } = await incident(sandbox);
  await page.goto(brokers[1].page('/'));
  await link(page, 'Find a message').click();
  await link(page, 'default').click();
  await field(page, 'Trace id').fill(TRACE);
  await button(page, 'Search').click();
  await expect(rows(page, 'Matches')).toHaveText([/^orders 0:0.*<b>fragile<\/b>/, /^orders~billing~dlq 0:0/, /^parked 0:0/]);
  await expect(page.locator('.sums')).toContainText('3 of 3 topics');
  await look(page, '/find');

  await link(page, 'orders 0:0').click();
  // The owner learns of the Kafka member a moment after it has joined.
  await expect(async () => {
    await button(page, 'Refresh').click();
    await expect(row(page, 'States', /^analytics/)).toContainText('Consumer: dashboard', { timeout: 5000 });
  }).toPass();
  await expect(rows(page, 'States')).toHaveText([
    /^amqpdead-lettered.*Last error: rejectedDead letter: parked 0:0/,
    /^analyticsuncommitted/,
    /^auditacknowledged/,
    /^billingdead-lettered1.*the card was declined/,
    /^emaildelayed1.*is not stored/,
    /^fraudheld1.*Consumer: fraud-1/,
    /^searchwaiting0No consumer/,
    /^us-onlyfiltered-out/,
  ]);
  await look(page, '/history');
  await link(page, /^fraud-1/).click();
  await expect(page.locator('main')).toContainText('fraud-check');

  await server.post(`/topics/${ORDERS}/subscriptions/billing/replay`);
  await page.goBack();
  await link(row(page, 'States', /^billingreplayed/), 'orders 0:2').click();
  await expect(page.getByText('This message is a copy of orders 0:0.')).toBeVisible();
  await expect(row(page, 'States', /^billing/)).toContainText('waiting');
});

test('a search pauses after 100 matches, continues, and can be copied as a command', async ({ page, server }) => {
  await server.publish(await server.topic('found/many/events'), numbered(130));
  await page.goto(server.page('/find/found/many?text=message&period=1h'));
  await expect(page.locator('.sums')).toContainText(/100 matches.*not finished/);
  await button(page, 'Continue').click();
  await expect(rows(page, 'Matches')).toHaveCount(130);
  await button(page, 'Copy as…').click();
  expect(await server.sandbox.shell(await page.getByRole('dialog').locator('pre').innerText())).toContain('message 99');
});

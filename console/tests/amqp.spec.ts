import { look } from './support/look';
import { standalone } from './support/server';
import { button, change, expect, link, logIn, row, rows, test } from './support/test';

const API = '/namespaces/routed/shop/amqp';
const PAGE = '/amqp/routed/shop';

test('an exchange is added, bound to a queue that leads to its subscription, unbound and deleted', async ({ page, server }) => {
  await server.topic('routed/shop/native');
  await server.post(`${API}/queues`, { name: 'billing', durable: true, arguments: '{"x-max-priority":5}' });
  await server.publish('routed/shop/billing', [{ value: 'paid' }]);
  await page.goto(server.page(PAGE));
  await expect(row(page, 'Exchanges', 'amq.topic').getByRole('button')).toHaveCount(0);
  await change(page, 'Add an exchange', { Name: 'shop/orders & more', Type: 'topic' });
  await expect(row(page, 'Exchanges', 'shop/orders & more')).toContainText('topicdurable');
  await look(page, '/exchanges', 'light');

  await link(page, 'Bindings').click();
  await change(page, 'Add a binding', {
    'From exchange': 'shop/orders & more',
    Destination: 'billing',
    'Routing key': 'order.#',
  });
  await expect(rows(page, 'Bindings')).toHaveText([/^shop\/orders & moreorder\.#queuebilling/]);
  await look(page, '/bindings', 'light');

  await link(page, 'Queues').click();
  await expect(row(page, 'Queues', 'billing')).toContainText('{"x-max-priority":5}100');
  await expect(link(page, 'billing')).toHaveAttribute('href', /\/topics\/routed\/shop\/billing\/subscriptions\/amqp$/);
  await link(row(page, 'Queues', 'billing'), '1').click();
  await change(page, 'Unbind billing from shop/orders & more for order.#');
  await expect(page.getByText('The default exchange reaches every queue')).toBeVisible();

  await page.goto(server.page(PAGE));
  await change(page, 'Delete the exchange shop/orders & more');
  await expect(row(page, 'Exchanges', 'shop/orders & more')).toHaveCount(0);
  expect((await server.get(`${API}/bindings`)).bindings).toEqual([]);
});

test('a viewer sees exchanges, and is offered no change', async ({ page, sandbox, expected }) => {
  expected.push(/^401 .*whoami$/);
  const server = await standalone(sandbox, ['--auth', 'on']);
  await server.topic('routed/shop/native');
  await server.post(`${API}/exchanges`, { name: 'orders', type: 'direct' });
  await logIn(page, server.page(PAGE), await server.user('ann', 'view routed'));
  await expect(row(page, 'Exchanges', 'orders')).toBeVisible();
  await expect(button(page, /^(Add an|Delete the) exchange/)).toHaveCount(0);
});

import type { Locator, Page } from '@playwright/test';
import { numbered } from './support/data';
import { button, expect, field, stat, link, messages, test } from './support/test';

/** Presses Tab until the focus is there, and can be seen. */
async function tabTo(page: Page, target: Locator) {
  await expect(target).toBeVisible();
  for (let n = 0; n < 60 && !(await target.evaluate((element) => element === document.activeElement)); n++)
    await page.keyboard.press('Tab');
  await expect(target).toBeFocused();
  await expect(target).toHaveCSS('outline-style', 'solid');
}

test('a message is found, published and read, and a subscription moved, by the keyboard alone', async ({ page, server }) => {
  const topic = await server.topic('keys/only/typed');
  await server.subscribe(topic, 'fingers');
  await server.publish(topic, numbered(2));
  const press = async (target: Locator) => (await tabTo(page, target), page.keyboard.press('Enter'));
  await page.goto(server.page('/topics?q=keys/only'));
  await press(link(page, 'Skip to the content'));
  await expect(page.getByRole('main')).toBeFocused();
  await press(link(page, /typed$/));
  await expect(page).toHaveTitle('typed · Geminga');
  await expect(page.getByRole('main')).toBeFocused();
  await press(link(page, 'Publish'));
  await tabTo(page, field(page, 'Value'));
  await page.keyboard.type('by hand');
  await press(button(page, 'Publish'));
  await expect(link(page, '0:2')).toBeVisible();
  await press(link(page, 'Messages'));
  await tabTo(page, field(page, 'Text'));
  await page.keyboard.type('hand\n');
  await expect(messages(page)).toHaveCount(1);
  await press(messages(page).locator('summary'));
  await expect(page.getByRole('group', { name: 'Value', exact: true })).toHaveText('by hand');

  await page.keyboard.press('Control+k');
  await expect(page.getByLabel('Topic or subscription')).toBeFocused();
  await page.keyboard.type('fingers');
  await expect(page.getByRole('dialog').getByRole('link')).toHaveText([/typed:fingers/]);
  await page.keyboard.press('Enter');
  await press(link(page, 'Seek'));
  await tabTo(page, field(page, 'Move to'));
  await page.keyboard.press('ArrowUp');
  await press(button(page, 'Preview'));
  await expect(stat(page, 'Skipped')).toHaveText('3');
  await press(button(page, 'Move the subscription'));
  await expect(button(page, 'Cancel')).toBeFocused();
  await page.keyboard.press('Escape');
  await expect(button(page, 'Move the subscription')).toBeFocused();
  await expect(page.getByRole('dialog')).toHaveCount(0);
  await page.keyboard.press('Enter');
  await press(button(page, 'Move'));
  await expect.poll(() => server.backlog(topic, 'fingers')).toBe(0);
  await expect(button(page, 'Move the subscription')).toBeFocused();
});

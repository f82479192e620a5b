import { BILLING, ORDERS, PAGES } from './support/data';
import { look } from './support/look';
import { standalone } from './support/server';
import { button, expect, loaded, messages, test } from './support/test';

for (const colorScheme of ['light', 'dark'] as const) {
  test(`in ${colorScheme} axe finds nothing serious, and no page scrolls sideways at three widths`, async ({
    page,
    shop,
    sandbox,
    expected,
  }) => {
    test.slow(); // it visits every page
    await page.emulateMedia({ colorScheme });
    for (const [path, text] of Object.entries(PAGES)) {
      await page.goto(shop.page(path));
      await loaded(page, text);
      await look(page, path, colorScheme);
    }
    await page.goto(shop.page(`/topics/${ORDERS}/messages?header=region`));
    await messages(page).nth(1).click();
    await look(page, '/an open message', colorScheme);
    await page.goto(shop.page(BILLING));
    await button(page, 'Copy as…').click();
    await expect(page.getByRole('dialog')).toContainText('apiVersion');
    await look(page, '/copy', colorScheme);
    await page.keyboard.press('Escape');
    await button(page, 'Delete the subscription').click();
    await look(page, '/confirm', colorScheme);

    expected.push(/^401 .*whoami$/);
    await page.goto((await standalone(sandbox, ['--auth', 'on'])).page('/'));
    await page.getByLabel('Token').fill('wrong');
    await page.keyboard.press('Enter');
    await expect(page.getByRole('alert')).toBeVisible();
    await look(page, '/log in', colorScheme);
  });
}

test('the page follows the system’s theme until the other is chosen, and remembers that', async ({ page, shop }) => {
  await page.emulateMedia({ colorScheme: 'dark' });
  await page.goto(shop.page('/'));
  await expect(page.locator('body')).toHaveCSS('background-color', 'rgb(16, 18, 22)');
  await button(page, 'Switch between dark and light').click();
  await page.reload();
  await expect(page.locator('body')).toHaveCSS('background-color', 'rgb(246, 247, 249)');
});

// Tests the menu, the filter, the links and the keyboard focus of the web UI. site.mjs says how to run it.
import assert from 'node:assert/strict';
import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe } from 'node:test';

import { eventually } from './servers.mjs';
import { test } from './site.mjs';

/** @typedef {import('./site.mjs').Site} Site */

const PHONE = { width: 360, height: 640 };

/** @param {Site} site */
async function holdMany(site) {
  for (let index = 0; index < 300; index += 1) await site.hold(`locks/acct/${index % 3}/${index}`);
}

describe('the controls', { concurrency: 3 }, () => {
  test('the menu of a phone follows the view while it has the focus', async (site) => {
    await site.start();
    await site.hold('locks/deploy/shop/prod');
    await site.page.setViewportSize(PHONE);
    await site.open('');
    const menu = site.page.getByLabel('Show');
    await menu.focus();
    await menu.selectOption('#/waiting');
    await site.shows('No request waits');
    await site.page.evaluate('history.back()');
    await eventually('the menu shows the view', async () => (await menu.inputValue()) === '#/');
    await menu.selectOption('#/locks/deploy/');
    await menu.selectOption('#/locks/deploy/shop/');
  });

  test('after signing in on a phone, the menu and the filter are wide and below the header', async (site) => {
    const token = await site.startWithToken('*:');
    await holdMany(site);
    await site.page.setViewportSize(PHONE);
    await site.open('');
    await site.page.getByLabel('Token').fill(token);
    // The on-screen keyboard scrolls the form.
    await site.page.evaluate('scrollTo(0, 40)');
    await site.page.keyboard.press('Enter');
    await site.page.locator('.item').nth(299).waitFor({ state: 'attached' });
    await site.shows('nodes vote', 'header');
    await site.photograph('signed-in-360');
    await site.showsOnScreen('.find select');
    assert((await site.page.locator('.find input').boundingBox()).width > 300);
  });

  test('a remark does not squeeze a long owner, which also uses the empty column beside it', async (site) => {
    await site.start();
    await holdMany(site);
    const options = 'owner=nightly-report-29184720-x7k2p&min_hold=4m';
    await site.release('locks/a', await site.hold('locks/a', options));
    await site.release('locks/ab', await site.hold('locks/ab', `${options}&metadata[job]=1`));
    await site.open('');
    await site.shows('(released)', '[data-path="locks/ab"]');
    /** @param {string} selector @returns {Promise<boolean[]>} */
    const areWhole = (selector) => site.page.locator(selector).evaluateAll((/** @type {Element[]} */ all) => all.map((part) => part.scrollWidth <= part.clientWidth));
    assert.deepEqual(await areWhole('[data-path="locks/a"] .owner > *'), [true, true]);
    for (const width of [1280, 360]) {
      await site.page.setViewportSize({ width, height: 640 });
      await site.photograph(`released-${width}`);
      assert.deepEqual(await areWhole('.owner > :last-child'), [true, true], `at ${width} px`);
      const [one, other] = [await site.page.locator('.held').nth(0).boundingBox(), await site.page.locator('.held').nth(1).boundingBox()];
      assert.equal(one.x, other.x);
    }
  });

  test('metadata becomes a link only if all of it is a URL', async (site) => {
    await site.start();
    const metadata = { 'metadata[run]': 'https://ci.example.com/1?a=b', 'metadata[note]': 'https://example.com is down', 'metadata[cut]': 'http://[' };
    await site.hold('locks/a', String(new URLSearchParams(metadata)));
    await site.open('locks/a');
    await site.shows('https://example.com is down', '.more');
    const links = await site.page.locator('.item a[target]').evaluateAll((/** @type {HTMLAnchorElement[]} */ all) => all.map(({ href }) => href));
    assert.deepEqual(links, [metadata['metadata[run]'], metadata['metadata[run]']]);
  });

  test('the focus moves to a row when its row leaves with its neighbours', async (site) => {
    await site.start();
    const lease = await site.hold('semaphores/pool', 'limit=1');
    await site.hold('locks/a');
    await site.open('');
    await site.shows(/^a$/, '.name');
    await site.page.locator('#semaphores .name').focus();
    await site.release('semaphores/pool', lease);
    await site.shows(/^a$/, '.name:focus');
  });

  test('the findings begin with the error that their button names', async (site) => {
    await site.open('', await site.startWithToken('admin', 'list:'));
    await site.shows('Nothing is locked');
    appendFileSync(join(site.directory, 'tokens.toml'), 'disabled = true\n');
    await site.page.getByText('Tokens file not loaded').click({ timeout: 40_000 });
    assert((await site.page.locator('#findings li').count()) > 1);
    assert.match(await site.page.locator('#findings li').first().innerText(), /removed tokens still work/);
  });

  test('Execute on the API page keeps the focus', async (site) => {
    await site.start();
    await site.page.goto(`${site.url}/docs/`);
    await site.page.locator('.opblock-summary-control').first().click();
    /** @type {any[]} */
    const requests = [];
    await site.page.route('**/locks/**', (/** @type {any} */ route) => requests.push(route));
    await site.page.locator('.btn.execute').press('Enter');
    await eventually('the request is sent', async () => requests.length > 0);
    await site.page.evaluate('new Promise((resume) => requestAnimationFrame(() => requestAnimationFrame(resume)))');
    await requests[0].continue();
    await site.page.locator('.live-responses-table').waitFor();
    assert.equal(await site.page.evaluate('document.activeElement.className.includes("execute")'), true);
  });
});

// Tests that all pages of a tab share one sign-in, and keep nothing of an earlier one. site.mjs says how to run it.
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe } from 'node:test';

import { eventually } from './servers.mjs';
import { test } from './site.mjs';

/** @typedef {import('./site.mjs').Site} Site */

/** Scripts that go to the first and to the last page of the tab. Each opened operation of the API page is a step. */
const BACK = 'history.go(-navigation.currentEntry.index)';
const FORWARD = 'history.go(navigation.entries().length - 1 - navigation.currentEntry.index)';

/** Signs in with a token that allows everything, and returns it. @param {Site} site */
async function signIn(site) {
  const token = await site.startWithToken('*:');
  await site.open('', token);
  await site.shows('Nothing is locked');
  return token;
}

/**
 * Waits until an expression is true in the page. Playwright's locators do not work in a page that
 * the back/forward cache has restored.
 * @param {Site} site @param {string} expression
 */
async function until(site, expression) {
  const session = await site.page.context().newCDPSession(site.page);
  await eventually(expression, async () => (await session.send('Runtime.evaluate', { expression })).result.value === true);
  await session.detach();
}

/** Runs a script in the page, also in a restored one. @param {Site} site @param {string} script */
const run = (site, script) => until(site, `${script}, true`);

/** Executes the first operation with this method on the API page. @param {Site} site @param {string} method */
async function execute(site, method) {
  const operation = site.page.locator(`.opblock-${method}`).first();
  const heading = operation.locator('.opblock-summary-control');
  if ((await heading.getAttribute('aria-expanded')) !== 'true') await heading.click();
  const [response] = await Promise.all([site.page.waitForResponse('**/locks/**'), operation.locator('.btn.execute').click()]);
  await operation.locator('.curl').waitFor();
  return { status: response.status(), body: await response.json(), authorization: response.request().headers().authorization };
}

/** Enters a token on the API page, which has none. @param {Site} site @param {string} token */
async function authorize(site, token) {
  await site.page.locator('.btn.authorize.unlocked').click();
  await site.page.locator('.modal-ux input').fill(token);
  await site.page.locator('.modal-ux button.authorize').click();
  await site.page.locator('.btn.authorize.locked').waitFor();
  await until(site, '(document.querySelector(".close-modal")?.click(), !!document.querySelector(".authorize.locked"))');
}

/** @param {Site} site */
async function logOut(site) {
  await site.page.locator('.btn.authorize.locked').click();
  await site.page.locator('.modal-ux button', { hasText: 'Logout' }).click();
  await site.page.locator('.btn.authorize.unlocked').waitFor();
  await run(site, 'document.querySelector(".close-modal")?.click()');
}

/** Goes back to the list, and signs out there. @param {Site} site */
async function goBackAndSignOut(site) {
  await run(site, BACK);
  await run(site, 'document.querySelector("#session button").click()');
  await until(site, '!!document.querySelector("#token")');
}

/** @param {Site} site */
const everything = (site) => site.page.evaluate('document.documentElement.outerHTML + JSON.stringify(sessionStorage)');

describe('the sign-in', () => {
  test('Forward after Sign out brings back neither the token nor the lease id', async (site) => {
    const token = await signIn(site);
    await site.page.getByRole('link', { name: 'API' }).click();
    const { body } = await execute(site, 'post');
    await goBackAndSignOut(site);
    await run(site, FORWARD);
    await until(site, '!!document.querySelector(".authorize.unlocked")');
    for (const secret of [token, body.lease_id]) assert(!(await everything(site)).includes(secret));
    assert.equal((await execute(site, 'post')).status, 401);
  });

  test('Back and Forward keep the API page as it was while the user stays signed in', async (site) => {
    const token = await signIn(site);
    await site.page.getByRole('link', { name: 'API' }).click();
    await execute(site, 'post');
    await run(site, `addEventListener("pageshow", (event) => (window.isRestored = event.persisted)), ${BACK}`);
    await until(site, '!!document.querySelector(".item")');
    await run(site, FORWARD);
    await until(site, `window.isRestored && document.body.innerText.includes("${token}")`);
  });

  test('Back after a change of token on the API page names the new token', async (site) => {
    await signIn(site);
    await site.page.getByRole('link', { name: 'API' }).click();
    await logOut(site);
    await authorize(site, site.adminToken);
    await run(site, BACK);
    await until(site, `document.querySelector("#session").innerText.includes("${site.adminToken.slice(-4)}")`);
  });

  test('Logout on the API page removes the token and the lease id from its responses', async (site) => {
    const token = await signIn(site);
    await site.page.goto(`${site.url}/docs/`);
    const { body } = await execute(site, 'post');
    await logOut(site);
    for (const secret of [token, body.lease_id]) assert(!(await everything(site)).includes(secret));
  });

  test('the next user of the tab cannot release the lock of the previous one', async (site) => {
    await signIn(site);
    await site.page.goto(`${site.url}/docs/`);
    const { body } = await execute(site, 'post');
    await site.open('');
    await site.button('Sign out').click();
    await site.page.getByLabel('Token').fill(site.adminToken);
    await site.button('Continue').click();
    await site.page.locator('.item').waitFor();
    await site.page.goto(`${site.url}/docs/`);
    await execute(site, 'delete');
    assert.equal((await site.call('GET', `locks/${body.key}`)).state, 'held');
  });

  test('Forward after Sign out does not continue the demonstration', async (site) => {
    await signIn(site);
    await site.page.getByRole('link', { name: 'See a late write' }).click();
    await site.button('Start').click();
    await site.shows('worker-a writes');
    await site.button('Pause worker A').click();
    await site.button('Resume worker A').waitFor();
    await goBackAndSignOut(site);
    await run(site, FORWARD);
    await until(site, 'document.querySelector("#pause").innerText === "Start"');
  });

  for (const name of ['The web UI', 'the guides']) {
    test(`the link to ${name} on the API page stays in the tab`, async (site) => {
      await signIn(site);
      await site.page.goto(`${site.url}/docs/`);
      await site.page.getByRole('link', { name }).click();
      await site.shows(name === 'The web UI' ? 'Sign out' : 'Guides', 'header');
      assert.equal(site.page.context().pages().length, 1);
    });
  }

  test('the demonstration leads back to the list if the token does not allow it', async (site) => {
    await site.open('', await site.startWithToken('list,inspect:'));
    await site.shows('Nothing is locked');
    await site.page.goto(`${site.url}/try`);
    await site.button('Start').click();
    await site.shows('You may not acquire', '#why');
    await site.page.getByRole('link', { name: 'Back to the locks' }).click();
    await site.shows('Nothing is locked');
  });

  for (const path of ['try', '#/']) {
    test(`a typo in the form at /${path} keeps the working token, and a valid token replaces it`, async (site) => {
      const token = await site.startWithToken('inspect:a');
      await site.open('locks/a', token);
      await site.shows('a is free');
      const enter = async (/** @type {string} */ text) => {
        await site.page.goto('about:blank');
        await site.page.goto(`${site.url}/${path}`);
        if (path === 'try') await site.button('Start').click();
        await site.page.getByLabel('Token', { exact: true }).fill(text);
        await site.button('Continue').click();
      };
      await enter('typo');
      await site.shows('The token is unknown', '#why');
      assert((await everything(site)).includes(token));
      await enter(site.adminToken);
      await until(site, `JSON.stringify(sessionStorage).includes("${site.adminToken}")`);
    });
  }

  test('a page that may only inspect asks for another token when its own is revoked', async (site) => {
    await site.open('locks/a', await site.startWithToken('inspect:a'));
    await site.shows('a is free');
    rmSync(join(site.directory, 'tokens.toml'));
    site.newToken('other', ['*:']);
    await site.shows('This gateway needs a token');
    assert.doesNotMatch(await site.text(), /Updated every/);
  });

  test('the first token on the API page keeps what was typed, and reaches the other pages', async (site) => {
    const token = await site.startWithToken('*:');
    await site.open('');
    await site.shows('This gateway needs a token');
    await site.page.goto(`${site.url}/docs/`);
    await site.page.locator('.opblock-post .opblock-summary-control').first().click();
    await site.page.locator('tr[data-param-name=key] input').first().fill('my/key');
    await until(site, 'JSON.stringify(ui.getState()).includes("my/key")');
    await authorize(site, token);
    assert.equal((await execute(site, 'post')).body.key, 'my/key');
    await run(site, BACK);
    await until(site, '!!document.querySelector(".item")');
  });

  test('a proxy that blocks the list of nodes does not block the sign-in', async (site) => {
    await site.page.route('**/nodes', (/** @type {any} */ route) => route.fulfill({ status: 403, body: 'Forbidden' }));
    await signIn(site);
  });

  test('the API page accepts a token that was pasted with Bearer', async (site) => {
    const token = await site.startWithToken('*:');
    await site.page.goto(`${await site.startProxy('')}/docs/`);
    await authorize(site, ` Bearer ${token}`);
    assert.equal((await execute(site, 'post')).authorization, `Bearer ${token}`);
  });
});

// Uses a running gateway from a real browser, /usr/bin/chromium:
//
//     node tests/external/browser/docs.mjs DIRECTORY URL      where DIRECTORY holds node_modules/playwright-core
//
// 1. Executes every operation on /docs with the values that the page suggests. All must succeed.
// 2. Submits a form on a page of another origin to the gateway. It must not take a lock.
import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import { resolve } from 'node:path';

const [directory, gateway] = process.argv.slice(2);
const { chromium } = await import(`${resolve(directory)}/node_modules/playwright-core/index.mjs`);

/** The browser also loads the icon of the page again whenever its address changes. */
const isOfOperation = (response) => response.url().startsWith(`${gateway}/`) && !response.url().startsWith(`${gateway}/docs/`);

async function executeEveryOperation(page) {
  await page.goto(`${gateway}/docs/`);
  await page.locator('.opblock').first().waitFor();
  const all = await page.locator('.opblock').count();
  assert(all > 10, `the page shows only ${all} operations`);
  assert.match(await page.locator('.opblock-summary-description').first().innerText(), /^Acquire a lock/);
  assert.equal(await page.locator('.servers option').innerText(), `${gateway} - This gateway`);
  assert.equal(await page.getByRole('link', { name: 'the guides' }).getAttribute('href'), `${gateway}/docs/README.md`);
  const operations = [];
  // An extension needs a lease, and a release ends it.
  for (const method of ['post', 'put', 'get', 'delete']) operations.push(...(await page.locator(`.opblock-${method}`).all()));
  assert.equal(operations.length, all);
  const refused = [];
  for (const operation of operations) {
    const name = (await operation.locator('.opblock-summary-method, .opblock-summary-path').allInnerTexts()).join(' ');
    const heading = operation.locator('.opblock-summary-control').first();
    await heading.click();
    const [response] = await Promise.all([page.waitForResponse(isOfOperation), operation.locator('.btn.execute').click()]);
    console.log(response.status(), name);
    if (!response.ok()) refused.push(`${name}: ${await response.text()}`);
    await heading.click(); // The page is slow with many operations open.
  }
  assert.equal(refused.join('\n'), '');
}

async function submitFormFrom(host, page) {
  const form = `<form method="post" action="${gateway}/locks/x"><button>Win a prize</button></form>`;
  const site = createServer((_, response) => response.setHeader('Content-Type', 'text/html').end(form));
  await new Promise((listening) => site.listen(0, '127.0.0.1', listening));
  await page.goto(`http://${host}:${site.address().port}/`);
  const [response] = await Promise.all([page.waitForResponse(`${gateway}/locks/x`), page.click('button')]);
  site.close();
  console.log(response.status(), `form on http://${host}`);
  assert.equal(response.status(), 403);
  assert.equal((await response.json()).code, 'cross_origin');
  const lock = await (await fetch(`${gateway}/locks/x`)).json();
  assert.equal(lock.state, 'free');
}

const browser = await chromium.launch({
  executablePath: '/usr/bin/chromium',
  args: ['--no-sandbox', '--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync'],
});
try {
  const page = await browser.newPage();
  await submitFormFrom('127.0.0.1', page);
  await submitFormFrom('localhost', page);
  await executeEveryOperation(page);
} finally {
  await browser.close();
}

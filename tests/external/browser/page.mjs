// Uses the pages / and /try in a real browser, /usr/bin/chromium, with two gateways on five Redis servers:
//
//     node tests/external/browser/page.mjs DIRECTORY REDLOCKD
//
// DIRECTORY holds node_modules with playwright-core and axe-core, REDLOCKD is the program.
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { hostname, tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';

import { eventually, freePort, launchGateway } from './servers.mjs';

const [tools, redlockd] = process.argv.slice(2);
const modules = `${resolve(tools)}/node_modules`;
const { chromium } = await import(`${modules}/playwright-core/index.mjs`);
const directory = mkdtempSync(join(tmpdir(), 'redlockd-page-'));
const programs = [];
const errors = [];
// The leases that stay on the page must outlast the test, also on a busy machine.
const LONG_TTL = '15m';
process.env.REDLOCKD_MAX_TTL = LONG_TTL;
process.on('exit', () => programs.forEach((program) => program.kill()));

function run(program, ...options) {
  const child = spawn(program, options, { cwd: directory, stdio: ['ignore', 'ignore', 'inherit'] });
  child.ended = once(child, 'exit');
  programs.push(child);
  return child;
}

const startGateway = (...options) => launchGateway(run, redlockd, ['--node-timeout', '2s', '--log-level', 'error', ...options]);

async function acquire(gateway, path, body = {}) {
  const response = await fetch(`${gateway}/${path}`, { method: 'POST', body: JSON.stringify(body), headers: { 'Content-Type': 'application/json' } });
  assert.equal(response.status, 200, path);
  return response.json();
}

const ports = await Promise.all(['a', 'b', 'c', 'd', 'e'].map(freePort));
const servers = ports.map((port) => run('redis-server', '--port', port, '--save', '', '--appendonly', 'no', '--loglevel', 'warning'));
const nodes = ports.map((port, index) => `${'abcde'[index]}=redis://127.0.0.1:${port}`).join(',');
let browser;
try {
  await eventually('the servers can vote', async () => {
    const [code] = await run(redlockd, 'init', '--node', nodes).ended;
    return code === 0;
  });
  const [gateway, other] = [await startGateway('--node', nodes), await startGateway('--node', nodes)];
  browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args: ['--no-sandbox', '--disable-gpu'] });
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
  page.setDefaultTimeout(10_000);
  page.on('pageerror', (error) => errors.push(error.message));
  await page.addInitScript({ path: `${modules}/axe-core/axe.min.js` });

  /** Checks the state that the page shows with axe. */
  async function isAccessible(state) {
    const { violations } = await page.evaluate(() => axe.run());
    const serious = violations.filter(({ impact }) => ['serious', 'critical'].includes(impact));
    assert.deepEqual(serious.map(({ id, nodes }) => [id, nodes[0].html]), [], state);
    console.log(`${state}: ok`);
  }
  const row = (key) => page.locator(`li[data-path="${key}"]`);
  const shows = (text) => page.getByText(text, { exact: false }).first().waitFor();

  await page.goto(gateway);
  await shows('Nothing is locked');
  await isAccessible('nothing is locked');

  // A lock of another gateway appears. The page does not poll the list, so only an event can bring it.
  await eventually('the other gateway knows of the page', async () => {
    const metrics = await (await fetch(`${other}/metrics`)).text();
    return 2 <= Number(metrics.match(/^redlockd_peer_messages_received_total (\d+)/m)[1]);
  });
  await acquire(other, 'locks/backups/postgres/primary', { ttl: LONG_TTL, owner: 'backup-28a1', metadata: { to: 's3://backups-eu/pg' } });
  await row('locks/backups/postgres/primary').waitFor();

  // Who has it, who waits, and is that normal?
  for (const owner of ['importer-b4d7', 'importer-51aa']) {
    const { lease_id } = await acquire(gateway, 'locks/imports/nightly', { ttl: '1m', owner });
    await new Promise((resume) => setTimeout(resume, 1100));
    await fetch(`${gateway}/locks/imports/nightly?lease_id=${lease_id}`, { method: 'DELETE' });
  }
  const job = run(redlockd, 'lock', '--server', gateway, '--ttl', '3s', '--owner', 'importer-6c9f', '--metadata', 'job=nightly-import', 'imports/nightly', '--', 'sleep', '60');
  await row('locks/imports/nightly').getByText('importer-6c9f').waitFor();
  for (const owner of ['report-builder', 'price-sync']) {
    fetch(`${gateway}/locks/imports/nightly?wait=1m&ttl=1m&owner=${owner}`, { method: 'POST' }).catch(() => {});
    await page.waitForTimeout(200);
  }
  const deploy = await acquire(other, 'locks/deploy/shop/production', { ttl: '4m', owner: 'ci-run-8841', metadata: { commit: '4f1c2e9', run: 'https://ci.example.com/shop/8841' } });
  await acquire(other, 'locks/config/feature-flags', { ttl: LONG_TTL, mode: 'shared', owner: 'flags-api-1' });
  await acquire(other, 'locks/config/feature-flags', { ttl: LONG_TTL, mode: 'shared', owner: 'flags-api-2' });
  for (const n of [1, 2]) await acquire(other, 'semaphores/imports/workers?limit=5', { ttl: LONG_TTL, owner: `importer-${n}` });
  await row('semaphores/imports/workers').getByText('2 of 5 slots').waitFor();
  await row('semaphores/imports/workers').locator('.name').click();
  await row('semaphores/imports/workers').getByText(/^Slot [1-5] importer-2$/).waitFor();

  // A gateway names its own waiters, and counts those of the others.
  assert.match(String(spawnSync('script', ['-qc', `'${redlockd}' show --server ${gateway} imports/nightly`, '/dev/null']).stdout), /waiting in the gateway that responded: report-builder .*price-sync/);
  await page.goto(`${other}/#/waiting`);
  await row('locks/imports/nightly').locator('.name').click();
  await shows('2 in other gateways');
  await shows('2 earlier holders needed 1 s');
  await page.goto(gateway);
  await page.getByText('Blocking others').first().click();
  await row('locks/imports/nightly').locator('.name').click();
  await shows('2 earlier holders needed 1 s');
  await shows('Waiting in this gateway');
  await shows('price-sync');
  await page.waitForTimeout(1500);
  await isAccessible('an opened lock');

  // Take it away: the command ends, and the first in the queue gets the lock.
  await page.getByText('Release by force…').click();
  await page.getByLabel('Reason').fill('stuck since yesterday');
  await isAccessible('release by force');
  await page.getByRole('dialog').getByRole('button', { name: 'Release by force' }).click();
  assert.notEqual((await job.ended)[0], 0);
  await row('locks/imports/nightly').getByText('report-builder has had it').waitFor();

  // Names are texts, whatever is in them.
  await page.goto(`${gateway}/#/`);
  const hostile = '<img src=x onerror=alert(1)>';
  await acquire(other, `locks/reports/${encodeURIComponent('تقرير')}/${encodeURIComponent(hostile)}`, { ttl: LONG_TTL, owner: hostile, metadata: { note: hostile, link: 'javascript:alert(1)' } });
  await shows(hostile);
  assert.equal(await page.locator('img, a[href^="javascript"]').count(), 0);

  // The findings open right below their button, within the screen, and Escape closes them.
  for (const width of [1280, 800, 390]) {
    await page.setViewportSize({ width, height: 800 });
    const [button, findings] = [page.locator('#findings summary'), page.locator('#findings ul')];
    await button.click();
    const [clicked, opened] = [await button.boundingBox(), await findings.boundingBox()];
    const edges = [0, opened.x, clicked.x + clicked.width / 2, opened.x + opened.width, width];
    assert.deepEqual(edges, edges.toSorted((a, b) => a - b));
    assert(Math.abs(opened.y - clicked.y - clicked.height) < 20, `the findings begin at ${opened.y}`);
    await page.keyboard.press('Escape');
    await findings.waitFor({ state: 'hidden' });
  }

  // On a phone and in dark colours.
  await page.emulateMedia({ colorScheme: 'dark' });
  await page.setViewportSize({ width: 390, height: 700 });
  await page.locator('#findings summary').click();
  await isAccessible('findings, dark, on a phone');
  await page.emulateMedia({ colorScheme: 'light' });
  await page.setViewportSize({ width: 1280, height: 800 });

  // The address is enough to see the same.
  await page.goto(`${gateway}/#/locks/deploy/shop/production?sort=held&release=true`);
  await page.getByRole('dialog').getByText('ci-run-8841').first().waitFor();
  await page.keyboard.press('Escape');
  await eventually('the address is that of the lock', async () => page.url().endsWith('/#/locks/deploy/shop/production?sort=held'));
  await page.goto(`${gateway}/#/locks/deploy/?q=8841`);
  await row('locks/deploy/shop/production').waitFor();
  await eventually('only that row is shown', async () => (await page.locator('.row:visible').count()) === 1);
  const part = await row('locks/deploy/shop/production').locator('.left i').evaluate((bar) => Number(bar.style.getPropertyValue('--part')));
  assert.ok(part > 0.5 && part < 1, `the bar shows ${part} of a lease that began earlier`);
  assert((await fetch(`${other}/locks/deploy/shop/production?lease_id=${deploy.lease_id}&ttl=${LONG_TTL}`, { method: 'PUT' })).ok);

  // A link shows its lock among many others, with its whole name, and Escape closes it.
  const names = Array.from({ length: 200 }, (_, index) => `many/item-${index + 1}`);
  names.push(`many/${'long-'.repeat(40)}end`);
  for (const name of names) await acquire(other, `locks/${name}`, { ttl: LONG_TTL });
  const isOnScreen = (key) => row(key).evaluate((element) => {
    const { top, bottom } = element.getBoundingClientRect();
    return top >= document.querySelector('header').offsetHeight && bottom <= innerHeight;
  });
  for (const key of ['locks/many/item-143', `locks/${names.at(-1)}`]) {
    await page.goto('about:blank');
    await page.goto(`${gateway}/#/${key}`);
    await row(key).locator('.more').waitFor();
    await row('locks/many/item-1').waitFor();
    await eventually(`${key} is on the screen`, () => isOnScreen(key));
  }
  const isCut = await row(`locks/${names.at(-1)}`).locator('.leaf').evaluate((leaf) => leaf.scrollWidth > leaf.clientWidth);
  assert(!isCut);
  await page.keyboard.press('Escape');
  await row(`locks/${names.at(-1)}`).locator('.more').waitFor({ state: 'detached' });
  const order = await page.locator('li[data-path*="/item-"]').evaluateAll((items) => items.map(({ dataset }) => dataset.path));
  assert.deepEqual(order, names.slice(0, 200).map((name) => `locks/${name}`));

  // Without https, browsers have no clipboard for a page with a name.
  const context = await browser.newContext();
  const insecure = await context.newPage();
  await insecure.addInitScript(() => Object.defineProperty(navigator, 'clipboard', { value: undefined }));
  await insecure.goto(await startGateway('--data-dir', 'empty'));
  await insecure.getByRole('button', { name: 'Copy' }).click();
  await insecure.getByRole('button', { name: 'Copied' }).waitFor();
  await insecure.locator('.find input').focus();
  await insecure.keyboard.press('Control+V');
  assert.match(await insecure.locator('.find input').inputValue(), /^curl .*locks\/hello/);

  // The guides are pages for a browser, and their links work.
  await insecure.getByRole('link', { name: 'Guides' }).click();
  await insecure.getByRole('navigation').locator('a[href$="how-to/locks.md"]').click();
  await insecure.getByRole('heading', { name: 'Wait for a lock' }).waitFor();
  await insecure.emulateMedia({ colorScheme: 'dark' });
  await insecure.goto(`${gateway}/docs/errors#not_holder`);
  assert.notEqual(await insecure.evaluate(() => getComputedStyle(document.documentElement).colorScheme), 'normal');
  await insecure.getByRole('main').getByRole('link', { name: 'restart' }).click();
  await insecure.getByRole('heading', { name: 'Restart a node' }).waitFor();
  await context.close();

  // A late write is refused.
  await page.goto(`${gateway}/try`);
  await isAccessible('try');
  await page.getByRole('button', { name: 'Start' }).click();
  await page.getByRole('button', { name: 'Pause worker A' }).click();
  await page.getByRole('button', { name: 'Resume worker A' }).click({ timeout: 20_000 });
  await page.locator('#log .refused').getByText('The file refuses the write of worker-a: its token #1 is older than #2').waitFor();
  await isAccessible('a refused write');

  // With tokens, everyone sees what their token allows.
  const tokens = join(directory, 'tokens.toml');
  const newToken = async (name, allow) => {
    const child = spawn(redlockd, ['token', 'new', '--name', name, '--allow', allow, '--file', tokens]);
    return String((await once(child.stdout, 'data'))[0]).trim();
  };
  const [narrow, blind] = [await newToken('narrow', 'list,inspect:deploy/'), await newToken('blind', 'acquire:')];
  const closed = await startGateway('--node', nodes, '--tokens-file', tokens);
  const enter = async (token) => {
    await page.getByLabel('Token').fill(token);
    await page.getByRole('button', { name: 'Continue' }).click();
  };
  await page.goto(closed);
  await shows('This gateway needs a token');
  await isAccessible('a token is needed');
  await enter('wrong');
  await shows('The token is unknown');
  await enter(narrow);
  await row('locks/deploy/shop/production').waitFor();
  await eventually('only that row is shown', async () => (await page.locator('.row:visible').count()) === 1);
  await row('locks/deploy/shop/production').locator('.name').click();
  await page.getByText('Release by force…').click();
  await page.getByLabel('Reason').fill('mine');
  await page.getByRole('dialog').getByRole('button', { name: 'Release by force' }).click();
  await shows('You may not force the lock');
  await page.keyboard.press('Escape');
  await page.getByRole('button', { name: 'Sign out' }).click();
  await enter(blind);
  await page.locator('#why').getByText('You may not inspect').waitFor();
  assert.match(await page.getByText('redlockd token new').textContent(), / --allow '?inspect:deploy\/shop\/production'? /);
  await page.goto(`${closed}/#/`);
  await shows('You may not list locks');

  // The command below the form makes a token that works.
  const advised = await page.getByText('redlockd token new').textContent();
  const env = { PATH: `${dirname(resolve(redlockd))}:${process.env.PATH}` };
  const made = spawnSync(advised, { shell: true, cwd: directory, env, encoding: 'utf8' }).stdout.trim();
  const headers = { Authorization: `Bearer ${made}` };
  await eventually('the gateway knows the token', async () => (await fetch(`${closed}/locks`, { headers })).ok);
  await enter(made);
  await row('locks/deploy/shop/production').waitFor();

  // The lists cannot be had, but the nodes vote.
  const lists = /\/(locks|semaphores)\?/;
  await page.route(lists, (route) => route.abort());
  await page.goto(gateway);
  await shows('Not live. No list yet');
  await shows('Which locks are held is unknown');
  await shows(` on ${hostname()}`);
  await shows('5 of 5 nodes vote');
  await isAccessible('the feed is lost');
  await page.unroute(lists);
  await row('locks/deploy/shop/production').waitFor();

  // Behind nginx with its defaults, under a path, and with a login that ends.
  const [port, loggedOut] = [await freePort(), join(directory, 'logged-out')];
  const answer = `if (-f ${loggedOut}) { return 401; } proxy_pass ${gateway}/;`;
  const settings = `user root; daemon off; pid p; error_log e; events {} http { access_log off; server { listen 127.0.0.1:${port}; location /tools/locks/ { ${answer} } } }`;
  writeFileSync(join(directory, 'nginx.conf'), settings);
  run('/usr/sbin/nginx', '-p', directory, '-e', 'e', '-c', 'nginx.conf');
  await eventually('nginx listens', async () => (await fetch(`http://127.0.0.1:${port}/tools/locks/readyz`)).ok);
  await page.goto(`http://127.0.0.1:${port}/tools/locks/`);
  await row('locks/deploy/shop/production').waitFor();
  writeFileSync(loggedOut, '');
  await shows('A proxy in front of the gateway refuses this page');
  await isAccessible('logged out of a proxy');
  rmSync(loggedOut);
  await page.locator('#alarm').waitFor({ state: 'hidden' });
  await page.getByRole('link', { name: 'API' }).click();
  await page.locator('.opblock').first().waitFor({ timeout: 30_000 }); // Swagger UI takes seconds to draw.

  // With 10,000 locks all are listed in order, a link shows its lock, and the filter finds one.
  const crowded = await startGateway('--data-dir', 'crowded');
  const orders = Array.from({ length: 10_000 }, (_, index) => `locks/orders/${index + 1}`);
  for (let first = 0; first < orders.length; first += 50) {
    await Promise.all(orders.slice(first, first + 50).map((path) => acquire(crowded, path, { ttl: LONG_TTL })));
  }
  await page.goto(`${crowded}/#/locks/orders/7143`);
  await eventually('all locks are listed', async () => (await page.locator('.item').count()) === orders.length);
  assert.deepEqual(await page.locator('.item').evaluateAll((items) => items.map(({ dataset }) => dataset.path)), orders);
  await eventually('the lock of the link is on the screen', () => isOnScreen('locks/orders/7143'));
  await page.keyboard.press('Escape');
  await page.locator('.more').waitFor({ state: 'detached' });
  await page.locator('.find input').fill('orders/9999');
  await eventually('only that row is shown', async () => (await page.locator('.item').count()) === 1);
  await isAccessible('one of 10,000 locks');

  // Nodes fail, and the page says what that means.
  await page.goto(gateway);
  await row('locks/deploy/shop/production').waitFor();
  servers[0].kill();
  await page.locator('#nodes .down').first().waitFor();
  await shows('4 of 5 nodes vote');
  servers[1].kill();
  servers[2].kill();
  await page.locator('#alarm').getByText('No lock can be acquired').waitFor();
  await isAccessible('no quorum');
  await row('locks/deploy/shop/production').waitFor();
  assert.deepEqual(errors, []);
} finally {
  errors.forEach((error) => console.log(error));
  await browser?.close();
  programs.forEach((program) => program.kill());
  await Promise.all(programs.map((program) => program.ended));
  rmSync(directory, { recursive: true });
}

// Gives each test a gateway and a browser window. A program that imports this file is run as:
//
//     node [--test-name-pattern=WORD] PROGRAM DIRECTORY REDLOCKD
//
// DIRECTORY holds node_modules with playwright-core, REDLOCKD is the gateway. With TEST_SCREENSHOTS=DIRECTORY,
// the tests of the layout save pictures there.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { after, it } from 'node:test';

import { eventually, freePort, launchGateway } from './servers.mjs';

export const [tools, redlockd] = process.argv.slice(2).map((path) => resolve(path));
const { chromium } = await import(`${tools}/node_modules/playwright-core/index.mjs`);
const browser = await chromium.launch({
  executablePath: '/usr/bin/chromium',
  args: ['--no-sandbox', '--disable-gpu'],
  ignoreDefaultArgs: ['--disable-back-forward-cache'], // Users have that cache.
});
after(() => browser.close());

/** @type {import('node:child_process').ChildProcess[]} */
const everyProgram = [];
process.on('exit', () => everyProgram.forEach((child) => child.kill('SIGKILL')));

/** The gateway and the browser window of one test. */
export class Site {
  directory = mkdtempSync(join(tmpdir(), 'redlockd-site-'));
  /** @type {{ child: import('node:child_process').ChildProcess, ended: Promise<unknown> }[]} */
  programs = [];
  /** @type {any} Playwright is loaded at run time, without its types. */
  page;
  url = '';
  adminToken = '';
  log = '';

  /** @param {string} program @param {string[]} options */
  run = (program, ...options) => {
    const child = spawn(program, options, { cwd: this.directory, stdio: ['ignore', 'ignore', 'pipe'] });
    child.stderr.on('data', (text) => (this.log += text));
    everyProgram.push(child);
    this.programs.push({ child, ended: once(child, 'exit') });
  };

  /** @param {string[]} options */
  async start(...options) {
    this.url = await launchGateway(this.run, redlockd, ['--node-timeout', '2s', ...options]);
  }

  /** @param {string} name @param {string[]} permissions */
  newToken(name, permissions) {
    const options = ['token', 'new', '--name', name, '--file', 'tokens.toml', ...permissions.flatMap((rule) => ['--allow', rule])];
    return execFileSync(redlockd, options, { cwd: this.directory, encoding: 'utf8', stdio: 'pipe' }).trim();
  }

  /** Starts a gateway that needs tokens, and returns a token with these permissions. @param {string[]} permissions */
  async startWithToken(...permissions) {
    this.adminToken = this.newToken('a'.repeat(128), ['*:']);
    const token = this.newToken('user', permissions);
    await this.start('--tokens-file', 'tokens.toml');
    return token;
  }

  /** @param {string} path */
  async open(path, token = '', page = this.page) {
    await page.goto(`${this.url}/#/${path}`);
    if (!token) return;
    await page.getByLabel('Token').fill(token);
    await page.getByRole('button', { name: 'Continue' }).click();
  }

  /** @param {string} method @param {string} path */
  async call(method, path) {
    const response = await fetch(`${this.url}/${path}`, { method, headers: this.adminToken ? { Authorization: `Bearer ${this.adminToken}` } : {} });
    assert.equal(response.status, 200, path);
    return response.json();
  }

  hold = (/** @type {string} */ path, options = 'owner=ada') => this.call('POST', `${path}?ttl=5m&${options}`);
  release = (/** @type {string} */ path, /** @type {{ lease_id: string }} */ lease) => this.call('DELETE', `${path}?lease_id=${lease.lease_id}`);
  button = (/** @type {string} */ name) => this.page.getByRole('button', { name, exact: true });
  shows = (/** @type {string | RegExp} */ text, within = 'body') => this.page.locator(within).filter({ hasText: text }).first().waitFor();
  text = () => this.page.locator('body').innerText();

  /** Waits until the top of an element is on the screen, below the header. @param {string} selector */
  showsOnScreen = (selector) => eventually(`${selector} is on the screen`, async () => {
    const [box, header] = [await this.page.locator(selector).boundingBox(), await this.page.locator('header').boundingBox()];
    return box.y >= header.height - 1 && box.y + 20 < this.page.viewportSize().height;
  });

  /** Saves a picture if TEST_SCREENSHOTS is set. @param {string} name */
  async photograph(name) {
    if (process.env.TEST_SCREENSHOTS) await this.page.screenshot({ path: join(process.env.TEST_SCREENSHOTS, `${name}.png`) });
  }

  /** Opens the dialog and enters a reason. Returns the button that submits it. */
  async prepare(action = 'Release by force', reason = 'it hangs') {
    await this.button(`${action}…`).click();
    await this.page.getByLabel('Reason').fill(reason);
    return this.button(action);
  }

  /** Starts nginx under the path /ui/, with a rule for DELETE. Returns its URL. @param {string} rule */
  async startProxy(rule) {
    const port = await freePort();
    const location = `location /ui/ { if ($request_method = DELETE) { ${rule} } proxy_pass ${this.url}/; }`;
    const server = `server { listen 127.0.0.1:${port}; ${location} }`;
    writeFileSync(join(this.directory, 'nginx.conf'), `user root; daemon off; master_process off; pid p; events {} http { access_log off; ${server} }`);
    this.run('/usr/sbin/nginx', '-p', this.directory, '-e', 'e', '-c', 'nginx.conf');
    await eventually('nginx listens', async () => (await fetch(`http://127.0.0.1:${port}/ui/readyz`)).ok);
    return `http://127.0.0.1:${port}/ui`;
  }
}

/** Defines a test that has a site of its own. @param {string} name @param {(site: Site) => Promise<void>} body */
export function test(name, body) {
  it(name, async () => {
    const site = new Site();
    const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ignoreHTTPSErrors: true });
    context.setDefaultTimeout(20_000);
    /** @type {unknown[]} */
    const errors = [];
    context.on('weberror', (/** @type {any} */ event) => errors.push(event.error()));
    site.page = await context.newPage();
    try {
      await body(site);
      assert.deepEqual(errors, []);
    } finally {
      await context.close();
      for (const { child } of site.programs) child.kill('SIGKILL');
      await Promise.all(site.programs.map(({ ended }) => ended));
      rmSync(site.directory, { recursive: true });
    }
  });
}

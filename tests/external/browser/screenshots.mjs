// Takes the screenshots of the web UI for the documentation:
//
//     unshare --map-root-user --net --uts node screenshots.mjs DIRECTORY REDLOCKD PICTURES
//
// DIRECTORY holds node_modules with playwright-core. In its own namespaces the gateway has its default
// port, and each node has an address of its own, so that the cluster has no findings.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { networkInterfaces } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const [tools, redlockd, pictures] = process.argv.slice(2);
const { chromium } = await import(`${resolve(tools)}/node_modules/playwright-core/index.mjs`);
const gateway = 'http://127.0.0.1:8080';
const programs = [];
process.on('exit', () => programs.forEach((program) => program.kill('SIGKILL')));
const run = (program, ...options) => programs.push(spawn(program, options, { stdio: 'ignore' }));

async function acquire(path, body) {
  const response = await fetch(`${gateway}/${path}`, { method: 'POST', body: JSON.stringify({ ttl: '5m', ...body }), headers: { 'Content-Type': 'application/json' } });
  assert.equal(response.status, 200, path);
  return response.json();
}

assert.deepEqual(networkInterfaces(), {}, 'run this script in a new network namespace');
execFileSync('hostname', ['gateway-1']);
execFileSync('ip', ['link', 'set', 'lo', 'up']);
const nodes = [...'abcde'].map((name, index) => {
  const address = `10.0.0.${index + 1}`;
  execFileSync('ip', ['address', 'add', address, 'dev', 'lo']);
  run('redis-server', '--bind', address, '--protected-mode', 'no', '--save', '', '--maxmemory', '100mb');
  return `${name}=redis://${address}`;
});
execFileSync(redlockd, ['init', '--wait', '10s', '--node', nodes.join()]);
run(redlockd, '--node', nodes.join(), '--node-timeout', '500ms');
while (!(await fetch(`${gateway}/readyz`).catch(() => null))?.ok) await sleep(100);

await acquire('locks/backups/postgres/primary', { owner: 'backup-28a1', metadata: { to: 's3://backups-eu/pg' } });
await acquire('locks/deploy/shop/production', { owner: 'ci-run-8841', metadata: { commit: '4f1c2e9' } });
for (const n of [1, 2]) {
  await acquire('locks/config/feature-flags', { mode: 'shared', owner: `flags-api-${n}` });
  await acquire('semaphores/imports/workers?limit=5', { owner: `importer-${n}` });
}
for (const owner of ['importer-b4d7', 'importer-51aa']) {
  const { lease_id } = await acquire('locks/imports/nightly', { owner });
  await sleep(12_000);
  await fetch(`${gateway}/locks/imports/nightly?lease_id=${lease_id}`, { method: 'DELETE' });
}
await acquire('locks/imports/nightly', { ttl: '1m', owner: 'importer-6c9f', metadata: { job: 'nightly-import' } });
for (const owner of ['report-builder', 'price-sync']) {
  acquire('locks/imports/nightly', { owner, wait: '1m' }).catch(() => {});
  await sleep(1000);
}

const browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args: ['--no-sandbox', '--disable-gpu'] });
for (const [name, options] of [['light', {}], ['dark', { colorScheme: 'dark' }], ['phone', { viewport: { width: 390, height: 720 } }]]) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 660 }, bypassCSP: true, ...options });
  await page.goto(`${gateway}/#/locks/imports/nightly`);
  await page.getByText('2 earlier holders needed').waitFor();
  await page.getByText('5 of 5 nodes vote').waitFor();
  assert(await page.locator('#findings').isHidden());
  // Hide the version, so that the pictures stay right after a release.
  await page.addStyleTag({ content: '#gateway { display: none }' });
  await page.screenshot({ path: join(pictures, `page-${name}.png`) });
}
await browser.close();
process.exit();

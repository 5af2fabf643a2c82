// Tests that the web UI says only what it knows, and stays readable with the longest strings. site.mjs says how to run it.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { generateKeyPairSync, sign } from 'node:crypto';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe } from 'node:test';

import { eventually, freePort } from './servers.mjs';
import { redlockd, test } from './site.mjs';

/** Returns the elements whose text overflows them or the screen, or has only a few characters per line. @param {string} selector */
function unreadable(selector) {
  const isBad = (/** @type {Element} */ element) => {
    const { width, height, right } = element.getBoundingClientRect();
    return right > innerWidth || element.scrollWidth > element.clientWidth + 1 || (width < 60 && height > 50);
  };
  return [...document.querySelectorAll(selector)].filter(isBad).map((element) => element.outerHTML.slice(0, 80));
}

// Most of these tests wait for a timer of the web UI, so several run at once.
describe('the web UI', { concurrency: 3 }, () => {
  test('a frozen gateway is marked as stale with the time of its last data, and is live again afterwards', async (site) => {
    await site.start();
    await site.open('');
    await site.shows(/^Live$/, '#live');
    site.programs[0].child.kill('SIGSTOP');
    const frozen = Date.now();
    await site.shows('Not live', '#live');
    const [time] = (await site.page.locator('#live').innerText()).match(/[\d:]{8}/);
    const seconds = [-1, 0, 1, 2, 3, 4, 5, 6, 7].map((ago) => new Date(frozen - 1000 * ago).toTimeString().slice(0, 8));
    assert(seconds.includes(time), `${time} is not among ${seconds}`);
    assert.doesNotMatch(await site.text(), /Nothing is locked/);
    site.programs[0].child.kill('SIGCONT');
    await site.shows(/^Live$/, '#live');
  });

  test('an opened free lock is not called free while the gateway is silent', async (site) => {
    await site.start();
    await site.open('locks/a');
    await site.shows('a is free.');
    await site.shows(/^Live$/, '#live');
    site.programs[0].child.kill('SIGSTOP');
    await site.shows('Not live', '#live');
    assert.doesNotMatch(await site.text(), /is free/);
  });

  test('the dialog promises nothing once its holder has left', async (site) => {
    await site.start();
    const ada = await site.hold('locks/a');
    await site.open('locks/a');
    await site.prepare();
    await site.release('locks/a', ada);
    await site.hold('locks/a', 'owner=bob');
    await site.shows('a is no longer listed as held by ada.', 'dialog');
    assert.doesNotMatch(await site.page.locator('dialog').innerText(), /goes on working/);
  });

  test('a lock that another program holds is explained when it is forced', async (site) => {
    const port = String(await freePort());
    site.run('redis-server', '--bind', '127.0.0.1', '--port', port, '--save', '');
    const node = ['--node', `redis://127.0.0.1:${port}`];
    execFileSync(redlockd, ['init', '--wait', '20s', ...node], { cwd: site.directory, stdio: 'pipe' });
    execFileSync('redis-cli', ['-p', port, 'set', 'redlockd:lock:old', 'abc']);
    await site.start(...node);
    await site.open('locks/old');
    await (await site.prepare()).click();
    await site.shows('A program other than redlockd holds the lock', 'dialog');
  });

  test('three windows with a token for four prefixes all follow the locks', async (site) => {
    const token = await site.startWithToken('*:a/', '*:b/', '*:c/', '*:d/');
    const pages = [site.page, await site.page.context().newPage(), await site.page.context().newPage()];
    for (const page of pages) {
      await site.open('', token, page);
      await page.getByText('Nothing is locked').waitFor();
    }
    for (const path of ['locks/a/1', 'locks/d/1']) await site.hold(path);
    for (const page of pages) {
      await page.locator('.item').nth(1).waitFor();
      await page.getByText('Updated every 5 s').waitFor();
    }
  });

  test('two windows are both live, and a third makes the oldest poll until it closes', async (site) => {
    await site.start();
    const pages = [site.page, await site.page.context().newPage(), await site.page.context().newPage()];
    for (const page of pages) {
      await site.open('', '', page);
      await page.getByText('Live', { exact: true }).waitFor();
      await site.shows(page === pages[2] ? 'Updated every' : /^Live$/, '#live');
    }
    await pages[2].close();
    await site.shows(/^Live$/, '#live');
  });

  test('a lock that the token may not see is not called free, and the prefixes are named', async (site) => {
    const token = await site.startWithToken('*:nothing/', '*:other/');
    await site.hold('locks/billing/secret');
    await site.open('locks/billing/secret', token);
    await site.shows('You may not inspect the lock "billing/secret"');
    await site.shows('only the locks under nothing/, other/.');
    await site.shows(/^Live$/, '#live');
    assert.doesNotMatch(await site.text(), /Nothing is locked|is free|curl/);
  });

  test('an opened lock that the token may only inspect follows its holders, and leaves when it is closed', async (site) => {
    const token = await site.startWithToken('*:orders/', 'inspect:deploy/');
    const lease = await site.hold('locks/deploy/prod');
    await site.open('locks/deploy/prod', token);
    await site.shows('ada has had it');
    await site.release('locks/deploy/prod', lease);
    await site.hold('locks/deploy/prod', 'owner=bob');
    await site.shows('bob has had it');
    await site.page.keyboard.press('Escape');
    await site.page.locator('.item').waitFor({ state: 'detached' });
  });

  test('a late response does not bring back the holder that an event has replaced', async (site) => {
    await site.start();
    const lease = await site.hold('locks/a');
    await site.open('');
    /** @type {{ route: any, response: any }[]} */
    const reads = [];
    await site.page.route('**/locks/a', async (/** @type {any} */ route) => reads.push({ route, response: await route.fetch() }));
    await site.page.locator('.name').click();
    await eventually('the lock is read', async () => reads.length > 0);
    await site.release('locks/a', lease);
    await site.hold('locks/a', 'owner=bob');
    await site.shows('bob has had it');
    const earlier = [{ owner: 'cy', held_for_ms: 1000, ended_before_ms: 0, end: 'released' }];
    await reads[0].route.fulfill({ json: { ...(await reads[0].response.json()), earlier } });
    await site.shows('An earlier holder needed');
    assert.match(await site.text(), /bob has had it/);
    await site.page.unrouteAll({ behavior: 'ignoreErrors' });
  });

  test('a withdrawn token leaves no prefixes and no dialog', async (site) => {
    const token = await site.startWithToken('*:');
    await site.hold('locks/orders/1');
    await site.open('locks/orders/1?release=true', token);
    await site.shows('Take orders/1', 'dialog');
    rmSync(join(site.directory, 'tokens.toml'));
    site.newToken('other', ['*:']);
    await site.shows('This gateway needs a token');
    assert.doesNotMatch(await site.text(), /orders|Live/);
  });

  test('a double click sends one forced release', async (site) => {
    await site.start();
    await site.hold('locks/a');
    await site.open('locks/a');
    /** @type {any[]} */
    const requests = [];
    await site.page.route(/force=true/, (/** @type {any} */ route) => requests.push(route));
    await (await site.prepare()).dblclick();
    await eventually('a request is sent', async () => requests.length > 0);
    await requests[0].continue();
    await site.shows('a was taken from ada');
    assert.equal(requests.length, 1);
  });

  for (const [rule, message] of [
    ['return 403;', 'refused the request with status 403'],
    ['return 302 /login;', 'redirected the request'],
    ['return 504;', 'status 504. The lock may have been released'],
    ['return 444;', 'connection to the gateway failed. The lock may have been released'],
  ]) {
    test(`behind nginx with "${rule}" for DELETE, the dialog says what happened`, async (site) => {
      await site.start();
      await site.hold('locks/a');
      await site.page.goto(`${await site.startProxy(rule)}/#/locks/a`);
      await (await site.prepare()).click();
      await site.shows(message, '[role=alert]');
      assert.equal((await site.call('GET', 'locks/a')).state, 'held');
    });
  }

  test('a retry after a lost response does not claim that nothing was removed', async (site) => {
    await site.start();
    await site.hold('locks/a');
    await site.open('locks/a');
    await site.page.route(/force=true/, (/** @type {any} */ route) => route.fetch().then(() => route.fulfill({ status: 504 })), { times: 1 });
    const submit = await site.prepare();
    await submit.click();
    await site.shows('may have been released', '[role=alert]');
    await submit.click();
    await site.shows('Your earlier request may have released it');
  });

  test('a holder that leaves while the dialog is open is not named as removed', async (site) => {
    await site.start();
    const lease = await site.hold('semaphores/pool', 'limit=3&owner=ada');
    await site.hold('semaphores/pool', 'limit=3&owner=bob');
    await site.open('semaphores/pool');
    const submit = await site.prepare('Remove all holders');
    await site.release('semaphores/pool', lease);
    await site.shows('Take pool from bob?');
    await submit.click();
    await site.shows('pool was taken from bob.');
  });

  test('the comparison with earlier holders includes those that were removed', async (site) => {
    await site.start();
    const lease = await site.hold('locks/a');
    const isOld = async () => (await site.call('GET', 'locks/a')).holder.held_for_ms > 1100;
    await eventually('the lease is remembered', isOld);
    await site.release('locks/a', lease);
    await site.hold('locks/a');
    await eventually('the lease is remembered', isOld);
    await site.call('DELETE', 'locks/a?force=true&fencing_token=9007199254740991&exact=false&reason=test');
    await site.hold('locks/a');
    await site.open('locks/a');
    await site.shows(/An earlier holder needed \d+ s\. An earlier holder lost it after \d+ s\./);
  });

  test('the filter ignores surrounding spaces and how a character is encoded', async (site) => {
    await site.start();
    await site.hold('locks/deploy/prod');
    await site.hold('locks/café', 'owner=zoe\u0308');
    await site.open('');
    for (const [filter, key] of [[' deploy/prod ', 'deploy/prod'], ['CAFE\u0301', 'café'], ['zoë', 'café'], ['de\u200Bploy\u00A0', 'deploy/prod']]) {
      await site.page.locator('.find input').fill('absent');
      await site.shows('No held lock here matches');
      await site.page.locator('.find input').fill(filter);
      await site.shows(key, '.name');
      assert.equal(await site.page.locator('.item').count(), 1);
    }
  });

  test('a release link to a free lock opens no dialog for its next holder', async (site) => {
    await site.start();
    await site.open('locks/a?release=true');
    await site.shows('a is free');
    await site.hold('locks/a');
    await site.shows('ada has had it');
    assert(await site.page.locator('dialog').isHidden());
  });

  test('in a long list, the result of a forced release and the focus stay on the screen', async (site) => {
    await site.start();
    await Promise.all(Array.from({ length: 100 }, (_, index) => site.hold(`locks/${index}`)));
    await site.open('locks/70');
    await (await site.prepare()).click();
    const result = site.page.locator('p', { hasText: 'was taken from' });
    const { y } = await result.boundingBox();
    assert(y > 0 && y < 800, `the result is at ${y}`);
    assert.match(await site.page.evaluate('document.activeElement.textContent'), /^70 was taken/);
    await site.page.locator('[data-path="locks/69"] .name').focus();
    for (let count = 0; count < 30; count += 1) {
      await site.page.keyboard.press('Shift+Tab');
      assert(await site.page.evaluate('document.activeElement.getBoundingClientRect().top >= document.querySelector("header").offsetHeight - 1'));
    }
  });

  test('a row shows repeated spaces and a single reader, and labels its times on a phone', async (site) => {
    await site.start();
    await site.hold('locks/a%20%20b', 'mode=shared&owner=ada');
    await site.page.setViewportSize({ width: 360, height: 800 });
    await site.open('');
    await site.shows('ada (shared)', '.who');
    assert.equal(await site.page.locator('.leaf').innerText(), 'a  b');
    assert.match(await site.page.locator('.row').ariaSnapshot(), /held \d+ s.*\d left/s);
  });

  for (const width of [1280, 360]) {
    test(`the longest strings are readable at ${width} px`, async (site) => {
      const token = await site.startWithToken('*,force:W', `list:${'p'.repeat(512)}`);
      const key = `${'W'.repeat(255)}/<b>${'k'.repeat(253)}`;
      const [lock, semaphore] = [`locks/${key}`, `semaphores/${key.slice(0, -1)}s`];
      const labels = `owner=${'W'.repeat(128)}&metadata[${'N'.repeat(64)}]=feature/checkout-v2&metadata[v]=${'v'.repeat(920)}`;
      const check = async (/** @type {string} */ name) => {
        if (process.env.TEST_SCREENSHOTS) {
          await site.page.screenshot({ path: join(process.env.TEST_SCREENSHOTS, `${name}-${width}.png`), fullPage: name !== 'dialog' });
        }
        assert.deepEqual(await site.page.evaluate(unreadable, 'html, #opened, #note, .more :is(dt, dd, li, p), dialog[open], [role=status]'), [], name);
      };
      await site.page.setViewportSize({ width, height: 800 });
      await site.hold(lock, ''); // Its owner is the name of the caller.
      await eventually('the lease is remembered', async () => (await site.call('GET', lock)).holder.held_for_ms > 1100);
      for (const options of [labels, '']) await site.hold(semaphore, `limit=2&${options}`);
      const next = site.hold(lock, `wait=1m&${labels}`);
      await site.open(lock, token);
      await site.shows('asked', '.more');
      const submit = await site.prepare('Release by force', 'r'.repeat(256));
      await check('dialog');
      await submit.click();
      await next;
      site.hold(lock, 'wait=1m').catch(() => {});
      await site.shows('was taken from');
      await site.shows(/checkout-v2.*asked.*released by force/, '.more');
      await check('lock');
      await site.open(semaphore);
      await site.shows('Slot 2');
      await check('semaphore');
      assert.equal(await site.page.locator('.name b').count(), 0);
    });
  }

  test('a lock that was acquired on the API page can be released after a visit to the list', async (site) => {
    await site.start();
    const execute = async (/** @type {string} */ method) => {
      await site.page.goto(`${site.url}/docs/`);
      const operation = site.page.locator(`.opblock-${method}`).first();
      await operation.locator('.opblock-summary-control').click();
      const [response] = await Promise.all([site.page.waitForResponse('**/locks/**'), operation.locator('.btn.execute').click()]);
      return response.json();
    };
    await execute('post');
    await site.page.goto(await site.page.getByRole('link', { name: 'The web UI' }).getAttribute('href'));
    await site.page.locator('.item').waitFor();
    assert.equal((await execute('delete')).released, true);
  });

  test('a mistyped address of a guide leads to the list of guides', async (site) => {
    await site.start();
    assert.equal((await site.page.goto(`${site.url}/docs/how-to/lock.md`)).status(), 404);
    await site.page.getByRole('link', { name: 'the list of guides' }).click();
    await site.page.waitForURL(`${site.url}/docs/README.md`);
  });

  test('a lock that min_hold reserves is not shown as a running job, also through another gateway', async (site) => {
    const port = await freePort();
    site.run('redis-server', '--bind', '127.0.0.1', '--port', port, '--save', '');
    const node = ['--node', `redis://127.0.0.1:${port}`];
    execFileSync(redlockd, ['init', '--wait', '20s', ...node], { cwd: site.directory, stdio: 'pipe' });
    await site.start(...node);
    await site.release('locks/cron', await site.hold('locks/cron', 'owner=cron&min_hold=4m'));
    await site.hold('locks/running', 'owner=ada&min_hold=4m');
    await site.start(...node);
    await site.open('locks/cron');
    await site.shows(/cron has released it\. Its min_hold keeps it reserved for [34]:/);
    await site.shows(/cron \(released\)reservedfree in [34]:/, '.row');
    await site.shows(/^runningada\d+ s[45]:\d\d$/, '.row');
    await site.prepare();
    await site.shows('keeps the job from running twice', 'dialog');
    assert.doesNotMatch(await site.text(), /has had it|goes on working|▲/);
    const print = (/** @type {string[]} */ ...words) => execFileSync(redlockd, [...words, '--server', site.url], { encoding: 'utf8' });
    for (const text of [print('show', 'cron'), print('locks')]) assert.match(text, /cron \(released; only reserved\) +\d+ +- /);
    assert.doesNotMatch(print('show', 'running'), /reserved/);
  });

  test('a lease ends before its lock_delay, during which its holder may still be working', async (site) => {
    await site.start();
    await site.call('POST', 'locks/live?ttl=1m&lock_delay=3m');
    await site.open('locks/a');
    await site.shows(/^(0:\d\d|1:00)$/, '[data-path="locks/live"] .left');
    await site.call('POST', 'locks/a?ttl=3s&lock_delay=4m&owner=ada');
    await site.shows('The lease of ada has expired, but that holder may still be working.');
    await site.prepare();
    await site.shows('the reservation keeps the next holder out', 'dialog');
    assert.match(execFileSync(redlockd, ['show', 'a', '--server', site.url], { encoding: 'utf8' }), /ada \(expired, may still be working/);
  });

  test('a token that may only list sees that a lock_delay has begun', async (site) => {
    await site.open('locks/ours/', await site.startWithToken('list:ours/'));
    await site.shows('Nothing is locked under ours/.');
    await site.call('POST', 'locks/ours/a?ttl=3s&lock_delay=4m');
    await site.shows('reserved', '[data-path="locks/ours/a"]');
  });

  test('the dialog does not promise the lock to a waiting set', async (site) => {
    await site.start();
    for (const key of ['a', 'b']) await site.hold(`locks/${key}`);
    site.hold('locks', 'key=a&key=b&wait=1m&owner=both').catch(() => {});
    /** @type {string | undefined} */
    let path;
    await eventually('the set waits', async () => {
      const { locks } = await site.call('GET', 'locks');
      path = locks.find((/** @type {any} */ lock) => lock.waiters)?.key;
      return path !== undefined;
    });
    await site.open(`locks/${path}`);
    await site.shows(/both \(a set of locks\)|waiting set of both/, '.more');
    await site.prepare();
    await site.shows('both, which waits for a set of locks, is first', 'dialog');
    assert.doesNotMatch(await site.text(), /gets the lock next/);
  });

  test('a free lock that a waiting set has reserved says so, until the set leaves', async (site) => {
    await site.start();
    await site.hold('locks/b');
    const set = new AbortController();
    fetch(`${site.url}/locks?key=a&key=b&wait=1m&owner=both`, { method: 'POST', headers: { Prefer: 'waited=600' }, signal: set.signal }).catch(() => {});
    await eventually('the set reserves', async () => Boolean((await site.call('GET', 'locks/a')).waiting_set));
    await site.open('locks/a');
    await site.shows('a has no holder, but is reserved for the waiting set of both.');
    set.abort();
    await site.shows('a is free.');
  });

  test('the filter matches metadata as a row shows it, and says where it cannot search', async (site) => {
    await site.start();
    await site.hold('locks/a', 'metadata[build]=12');
    for (let index = 0; index < 16; index += 1) await site.hold('semaphores/pool', `limit=30&metadata[job]=job${index}`);
    await site.open('?q=build+12');
    await site.shows('build 12', '.row');
    await site.open('?q=job7');
    await site.shows('16 of 30 slots');
    assert.doesNotMatch(await site.text(), /cannot search/);
    await site.hold('semaphores/pool', 'limit=30');
    await site.shows('The filter cannot search the metadata of pool');
    await site.open('semaphores/pool');
    await site.shows('no metadata while there are more than 16 holders', '.more');
  });

  test('the tree says how many prefixes it leaves out, and shows the selected one', async (site) => {
    await site.start();
    for (let index = 0; index < 202; index += 1) await site.hold(`locks/acct-${index}/sync`);
    await site.hold('locks/deploy/prod');
    await site.open('');
    await site.shows('3 more not shown', 'nav');
    await site.open('locks/deploy/');
    await site.shows('deploy/', 'nav [aria-current]');
    await site.hold('locks/deploy/eu/shop/web/prod');
    await site.open('locks/deploy/eu/shop/');
    await site.shows(/shop\/ 11 more not shown/, 'nav');
  });

  test('an order by waiters says when it is old', async (site) => {
    await site.start();
    for (const key of ['a', 'b']) await site.hold(`locks/${key}`);
    await site.open('?sort=waiting');
    await site.page.locator('.item').nth(1).waitFor();
    const again = site.button('The order is old. Sort again');
    assert(await again.isHidden());
    site.hold('locks/b', 'wait=1m').catch(() => {});
    await again.click();
    await again.waitFor({ state: 'hidden' });
    assert.deepEqual(await site.page.locator('.leaf').allInnerTexts(), ['b', 'a']);
  });

  test('a token that may only inspect a lock opens its link', async (site) => {
    const token = await site.startWithToken('inspect:deploy/');
    const lease = await site.hold('locks/deploy/prod');
    await site.open('', token);
    await site.shows('You may not list locks', '#why');
    await site.open('locks/deploy/prod');
    await site.shows('ada has had it');
    await site.release('locks/deploy/prod', lease);
    await site.shows('deploy/prod is free.');
    await site.shows('Updated every', '#live');
  });

  test('an empty prefix differs from one that the token may not list', async (site) => {
    await site.open('locks/ours/', await site.startWithToken('list:ours/'));
    await site.shows('Nothing is locked under ours/.');
    await site.open('locks/theirs/');
    await site.shows('You may not list all of theirs/');
  });

  for (const width of [1280, 360]) {
    test(`among 300 locks at ${width} px, messages and the opened lock are on the screen`, async (site) => {
      await site.start();
      await site.page.setViewportSize({ width, height: 640 });
      for (let index = 0; index < 300; index += 1) await site.hold(`locks/acct/${index}`);
      for (let index = 0; index < 30; index += 1) await site.hold('semaphores/pool', 'limit=30');
      await site.release('locks/cron', await site.hold('locks/cron', 'owner=cron&min_hold=4m'));
      const lease = await site.hold('locks/deploy/prod', `owner=${'W'.repeat(128)}`);
      await site.open('locks/deploy/prod');
      await site.page.locator('.item').nth(302).waitFor({ state: 'attached' });
      await site.button('Release by force…').click();
      await site.page.locator('dialog[open]').waitFor();
      assert.equal(await site.page.evaluate('document.querySelector("dialog").scrollTop'), 0);
      await site.photograph(`question-${width}`);
      await site.button('Cancel').click();
      await site.release('locks/deploy/prod', lease);
      await site.shows('deploy/prod is free.');
      await site.showsOnScreen('[role=status]:has-text("is free.")');
      await site.photograph(`free-${width}`);
      await site.open('locks/cron');
      await site.showsOnScreen('[data-path="locks/cron"].open .name');
      await site.photograph(`reserved-${width}`);
      await site.open('semaphores/pool');
      await site.button('Remove all holders…').scrollIntoViewIfNeeded();
      await site.page.reload();
      await site.page.locator('.item').nth(301).waitFor({ state: 'attached' });
      await site.showsOnScreen('.open .name');
      await site.photograph(`pool-${width}`);
    });
  }

  test('the advice about a slash is hidden while the page loads', async (site) => {
    await site.start();
    await site.page.route('**/locks.js', (/** @type {any} */ route) => route.abort());
    await site.open('');
    assert.doesNotMatch(await site.text(), /slash/);
  });

  test('the header names a token that was pasted with Bearer, and signs out', async (site) => {
    const token = await site.startWithToken('*:');
    await site.open('', `Bearer ${token}`);
    await site.shows('Nothing is locked');
    await site.shows(`Token …${token.slice(-4)}`, 'header');
    await site.button('Sign out').click();
    await site.shows('This gateway needs a token');
    assert(await site.button('Sign out').isHidden());
  });

  test('signing in works with a JWT', async (site) => {
    const { publicKey, privateKey } = generateKeyPairSync('ed25519');
    writeFileSync(join(site.directory, 'jwks.json'), JSON.stringify({ keys: [{ ...publicKey.export({ format: 'jwk' }), kid: 'one', alg: 'EdDSA' }] }));
    await site.start('--jwks', 'jwks.json', '--jwt-issuer', 'https://issuer.example', '--jwt-audience', 'redlockd');
    const claims = { iss: 'https://issuer.example', aud: 'redlockd', sub: 'zoë', exp: Math.floor(Date.now() / 1000) + 600, redlockd: ['*,force:'] };
    const signed = [{ alg: 'EdDSA', kid: 'one' }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
    site.adminToken = `${signed}.${sign(null, Buffer.from(signed), privateKey).toString('base64url')}`;
    await site.hold('locks/a');
    await site.open('locks/a', site.adminToken);
    await site.shows('Token of zoë', 'header');
    await (await site.prepare()).click();
    await site.shows('a was taken from ada');
  });

  test('the API page shares the sign-in', async (site) => {
    await site.open('', await site.startWithToken('*:'));
    await site.shows('Nothing is locked');
    await site.page.goto(`${site.url}/docs/`);
    await site.page.locator('.btn.authorize.locked').waitFor();
    const operation = site.page.locator('.opblock-post').first();
    await operation.locator('.opblock-summary-control').click();
    const [response] = await Promise.all([site.page.waitForResponse('**/locks/**'), operation.locator('.btn.execute').click()]);
    assert.equal(response.status(), 200);
    await site.page.locator('.btn.authorize.locked').click();
    await Promise.all([site.page.waitForEvent('load'), site.page.locator('.modal-ux button', { hasText: 'Logout' }).click()]);
    await site.open('');
    await site.shows('This gateway needs a token');
  });

  test('the demonstration asks for another token if this one may only read', async (site) => {
    await site.open('', await site.startWithToken('list,inspect:'));
    await site.shows('Nothing is locked');
    await site.page.goto(`${site.url}/try`);
    await site.button('Start').click();
    await site.shows('You may not acquire', '#why');
  });

  test('on a phone, the whole row opens a lock, and the waiters have a label', async (site) => {
    await site.start();
    await site.hold('locks/a');
    site.hold('locks/a', 'wait=1m').catch(() => {});
    await site.page.setViewportSize({ width: 360, height: 800 });
    await site.open('');
    await site.shows('1 waiting', '.waiting');
    assert((await site.page.locator('.waiting .sr').boundingBox()).width > 30);
    const { width, height } = await site.page.locator('.row').boundingBox();
    await site.page.locator('.row').click({ position: { x: width - 10, y: height - 5 } });
    await site.shows('ada has had it');
  });

  test('the focus stays in the list when its element leaves', async (site) => {
    await site.start();
    const lease = await site.hold('locks/a');
    for (const key of ['b', 'c']) await site.hold(`locks/${key}`);
    await site.open('locks/a');
    await site.page.locator('.item').nth(2).waitFor();
    await site.button('Release by force…').focus();
    await site.page.keyboard.press('Escape');
    await site.shows(/^a$/, '.name:focus');
    await site.release('locks/a', lease);
    await site.shows(/^b$/, '.name:focus');
    await site.page.locator('.find input').focus();
    await site.page.keyboard.insertText('c');
    await site.page.keyboard.press('Enter');
    await site.shows(/^c$/, '.name:focus');
  });

  test('the first link of a guide skips its navigation', async (site) => {
    await site.start();
    await site.page.goto(`${site.url}/docs/how-to/locks.md`);
    for (const key of ['Tab', 'Enter', 'Tab']) await site.page.keyboard.press(key);
    await site.page.locator('main a:focus').waitFor();
  });

  test('the dialog counts down, and times do not jump back when the gateway is silent', async (site) => {
    await site.start();
    await site.hold('locks/a');
    await site.open('locks/a');
    await site.prepare();
    const before = await site.page.locator('dialog ul').innerText();
    await eventually('the dialog counts down', async () => (await site.page.locator('dialog ul').innerText()) !== before);
    site.programs[0].child.kill('SIGSTOP');
    /** @type {string[]} */
    const times = [];
    let staleReads = 0;
    await eventually('the list has been stale for two ticks', async () => {
      times.push(await site.page.locator('.left').innerText());
      if ((await site.page.locator('#live').innerText()).includes('Not live')) staleReads += 1;
      return staleReads > 40;
    });
    assert.deepEqual(times, [...times].sort().reverse());
  });

  test('earlier leases leave the page when a restarted gateway has forgotten them', async (site) => {
    await site.start();
    const lease = await site.hold('locks/a');
    await eventually('the lease is remembered', async () => (await site.call('GET', 'locks/a')).holder.held_for_ms > 1100);
    await site.release('locks/a', lease);
    await site.hold('locks/a', 'owner=bob');
    await site.open('locks/a');
    await site.shows('An earlier holder needed');
    site.programs[0].child.kill();
    await site.programs[0].ended;
    site.run(redlockd, '--listen', new URL(site.url).host, '--node-timeout', '2s');
    await site.page.getByText('An earlier holder needed').waitFor({ state: 'detached' });
    await site.shows('bob has had it');
  });

  test('long metadata uses the width of the list', async (site) => {
    await site.start();
    await site.hold('locks/a', `metadata[note]=${'n'.repeat(200)}`);
    await site.open('locks/a');
    assert((await site.page.locator('dd[data-key=note]').boundingBox()).width > 600);
  });

  test('a forced release that meets a new holder is not logged as incomplete', async (site) => {
    await site.start();
    const { fencing_token } = await site.hold('locks/a');
    await site.call('DELETE', 'locks/a?force=true&fencing_token=9007199254740991&exact=false&reason=test');
    await site.hold('locks/a', 'owner=bob');
    assert.equal((await fetch(`${site.url}/locks/a?force=true&reason=test&fencing_token=${fencing_token}`, { method: 'DELETE' })).status, 409);
    await eventually('the refusal is logged', async () => site.log.includes('the forced release removed no holder'));
  });

  test('signing in works over HTTPS, and puts the token into no URL', async (site) => {
    const certificate = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -keyout tls.key -out tls.crt';
    execFileSync('openssl', certificate.split(' '), { cwd: site.directory, stdio: 'pipe' });
    const [token, address] = [site.newToken('user', ['*,force:']), `127.0.0.1:${await freePort()}`];
    site.run(redlockd, '--listen', address, '--node-timeout', '2s', '--tokens-file', 'tokens.toml', '--tls-cert-file', 'tls.crt', '--tls-key-file', 'tls.key');
    site.url = `https://${address}`;
    await eventually('the gateway responds', async () => (await site.page.request.get(`${site.url}/readyz`)).ok());
    await site.page.request.post(`${site.url}/locks/a?ttl=5m`, { headers: { Authorization: `Bearer ${token}` } });
    let urls = '';
    site.page.on('request', (/** @type {any} */ request) => (urls += request.url()));
    await site.open('locks/a', token);
    await site.shows(/^Live$/, '#live');
    await (await site.prepare()).click();
    await site.shows('a was taken from user');
    assert(!urls.includes(token));
  });
});

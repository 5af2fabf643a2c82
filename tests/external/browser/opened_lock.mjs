// Tests that an opened lock and its dialog are current, also where no event reports a change. site.mjs says how to run it.
import assert from 'node:assert/strict';
import { describe } from 'node:test';

import { eventually } from './servers.mjs';
import { test } from './site.mjs';

/** @typedef {import('./site.mjs').Site} Site */

/** Lets a set wait for the held lock b and reserve the free lock a. Returns what ends it. @param {Site} site */
async function reserve(site) {
  await site.hold('locks/b');
  const set = new AbortController();
  fetch(`${site.url}/locks?key=a&key=b&wait=1m&owner=both`, { method: 'POST', headers: { Prefer: 'waited=600' }, signal: set.signal }).catch(() => {});
  await eventually('the set reserves', async () => Boolean((await site.call('GET', 'locks/a')).waiting_set));
  return set;
}

describe('an opened lock', { concurrency: 3 }, () => {
  test('the dialog and the details notice a set that comes from another queue', async (site) => {
    await site.start();
    const first = await site.hold('locks/c/a');
    site.hold('locks', 'key=c/a&key=c/b&wait=1m&owner=both').catch(() => {});
    await eventually('the set waits', async () => (await site.call('GET', 'locks/c/a')).waiting === 1);
    await site.hold('locks/c/b');
    site.hold('locks/c/b', 'wait=1m&owner=late').catch(() => {});
    await site.open('locks/c/b');
    await site.prepare();
    await site.shows('late', 'dialog li:not(:has-text("Late writes"))');
    await site.release('locks/c/a', first);
    await site.shows(/both \(a set of locks\)/, '.more');
    await site.shows('both, which waits for a set of locks, is first in the queue now.', 'dialog');
    await site.shows('2 waiting', '.open .waiting');
    assert.equal(await site.page.getByLabel('Reason').inputValue(), 'it hangs');
  });

  test('the dialog says who is first in the queue, and promises nothing', async (site) => {
    await site.start();
    await site.hold('locks/a');
    await site.open('locks/a');
    await site.prepare();
    await site.shows('No request is in its queue', 'dialog');
    site.hold('locks/a', 'wait=1m&owner=bob').catch(() => {});
    await site.shows('bob is first in the queue now.', 'dialog');
    assert.doesNotMatch(await site.page.locator('dialog').innerText(), /gets|next/);
  });

  test('the dialog names no first waiter if the token may not read the queue', async (site) => {
    const token = await site.startWithToken('list,force:');
    await site.hold('locks/a');
    site.hold('locks/a', 'wait=1m&owner=bob').catch(() => {});
    await site.open('locks/a', token);
    await site.prepare();
    await site.shows('Its queue cannot be read', 'dialog');
  });

  test('a read that fails leaves the reason and the focus in the dialog', async (site) => {
    const token = await site.startWithToken('inspect,force:a');
    await site.hold('locks/a');
    await site.open('locks/a', token);
    await site.prepare();
    await site.page.route('**/locks/a', (/** @type {any} */ route) => route.abort());
    await site.shows('no longer listed', 'dialog');
    assert.equal(await site.page.evaluate('document.activeElement.value'), 'it hangs');
  });

  test('a free lock shows a reservation that begins after it was opened', async (site) => {
    await site.start();
    await site.open('locks/a');
    await site.shows('a is free.');
    await site.shows(/^Live$/, '#live');
    const set = await reserve(site);
    await site.shows('a has no holder, but is reserved for the waiting set of both.');
    set.abort();
    await site.shows('a is free.');
  });

  test('only the opened lock is read again, and only until it is closed', async (site) => {
    await site.start();
    for (const key of ['a', 'b']) await site.hold(`locks/${key}`);
    /** @type {string[]} */
    const paths = [];
    site.page.on('request', (/** @type {any} */ request) => paths.push(new URL(request.url()).pathname));
    const count = (/** @type {string} */ path) => paths.filter((other) => other === path).length;
    await site.open('locks/a');
    await eventually('the lock is read again and again', async () => count('/locks/a') > 3);
    await site.page.keyboard.press('Escape');
    await site.page.locator('.more').waitFor({ state: 'detached' });
    const [reads, polls] = [count('/locks/a'), count('/nodes')];
    await eventually('the nodes are polled twice', async () => count('/nodes') > polls + 1);
    assert.deepEqual([count('/locks/a'), count('/locks/b')], [reads, 0]);
  });

  test('a filter that matches no held lock offers to open its key', async (site) => {
    await site.start();
    await reserve(site);
    await site.open('?q=b');
    await site.page.locator('.item').waitFor();
    assert.doesNotMatch(await site.text(), /Open the lock/);
    await site.page.locator('.find input').fill('b#?%<i>');
    await site.page.getByRole('link', { name: 'Open the lock b#?%<i>' }).click();
    await site.shows('b#?%<i> is free.');
  });

  test('the keyboard reaches a reserved lock through the filter', async (site) => {
    await site.start();
    await site.hold('locks/z', 'owner=x');
    fetch(`${site.url}/locks?key=c/a&key=z&wait=1m&owner=both`, { method: 'POST', headers: { Prefer: 'waited=600' } }).catch(() => {});
    await site.open('');
    await site.page.locator('.item').waitFor();
    await site.page.locator('.find input').fill(' c/a ');
    for (const key of ['Enter', 'Enter']) await site.page.keyboard.press(key);
    await site.shows('c/a has no holder, but is reserved');
  });

  test('a free lock points to the held semaphore of its name, and the other way round', async (site) => {
    await site.start();
    await site.hold('semaphores/pool', 'limit=1');
    await site.hold('locks/job');
    await site.open('locks/pool');
    await site.page.getByRole('link', { name: 'semaphore with this name' }).click();
    await site.shows('Slot 1', '.more');
    await site.open('semaphores/job');
    await site.shows('The lock with this name is held.');
  });

  test('a key with a dot segment is refused in words', async (site) => {
    await site.start();
    for (const key of ['../nodes', '%2e%2e/readyz', '..', 'a/./b', 'a/..']) {
      await site.open(`locks/${key}`);
      await site.shows(`Who holds ${decodeURIComponent(key)} is unknown. A key cannot have the segment`);
    }
    await site.open('locks/..a/.b./...');
    await site.shows('..a/.b./... is free.');
  });

  for (const isTaken of [true, false]) {
    test(`the dialog offers only Close once the lock ${isTaken ? 'has changed hands' : 'is free'}`, async (site) => {
      await site.start();
      const lease = await site.hold('locks/a');
      await site.open('locks/a');
      await site.prepare();
      await site.release('locks/a', lease);
      if (isTaken) await site.hold('locks/a', 'owner=bob');
      await site.shows('no longer listed as held', 'dialog');
      assert.deepEqual(await site.page.locator('dialog :is(button, input):visible').allInnerTexts(), ['Close']);
      await site.page.keyboard.press('Enter');
      await site.page.locator('dialog').waitFor({ state: 'hidden' });
    });
  }

  test('a blank reason is a missing one', async (site) => {
    await site.start();
    await site.hold('locks/a');
    await site.open('locks/a');
    const submit = await site.prepare('Release by force', '  ');
    await submit.click();
    await site.page.locator('#reason:invalid:focus').waitFor();
    await site.page.getByLabel('Reason').fill(' it hangs ');
    await submit.click();
    await site.shows('a was taken from ada');
  });
});

// Tests which gateway the served guides name. tests/it/http/guides.rs checks their text and links. site.mjs says how to run it.
import assert from 'node:assert/strict';
import { describe } from 'node:test';

import { test } from './site.mjs';

describe('the guides', { concurrency: 2 }, () => {
  test('every kind of guide has the same note, which alone names this gateway', async (site) => {
    await site.start();
    const notes = new Set();
    for (const path of ['tutorials/quorum', 'how-to/locks', 'how-to/jobs', 'how-to/job-recipes', 'how-to/monitoring', 'runbooks/RedlockdNoGateway', 'project/clients/python/README']) {
      await site.page.goto(`${site.url}/docs/${path}.md`);
      assert.equal((await site.page.locator('pre').first().innerText()).trim(), 'unset REDLOCKD_SERVER', path);
      const note = (await site.page.locator('main > h1 ~ :not(hr, hr ~ *)').allInnerTexts()).join('\n');
      assert(note.includes(site.url), path);
      assert.equal((await site.text()).split(site.url).length, 2, path);
      notes.add(note);
    }
    assert.equal(notes.size, 1);
  });

  test('behind a proxy and with tokens, the note says what the commands need', async (site) => {
    await site.startWithToken('*:');
    const proxy = await site.startProxy('');
    for (const path of ['how-to/locks.md', 'SKILL.md']) {
      await site.page.goto(`${proxy}/docs/${path}`);
      assert.match(await site.text(), /the part of this page's URL before \/docs\/\. It needs a token: set REDLOCKD_TOKEN/);
    }
  });
});

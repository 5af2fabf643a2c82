// A demonstration of fencing tokens: two simulated workers write to a simulated file that checks
// them. The locks are real.

import { $, clock, h, setText } from './dom.js';
import { askForToken, call, isRefusal, pathOf } from './gateway.js';

const TTL_MS = 4000;
const key = `try/${crypto.getRandomValues(new Uint32Array(1))[0]}`;
const lock = pathOf('locks', key);
const sleep = (ms) => new Promise((resume) => setTimeout(resume, ms));

/**
 * The state of the file. The greatest fencing token seen is all that a resource needs to reject
 * late writes.
 */
const file = { greatest: 0, text: '' };

/** The tokens of this run. Their 16 digits are hard to compare, so they are shown by number. */
let tokens = [];
const short = (token) => `#${tokens.indexOf(token) + 1}`;

/** Appends a line to the log. `outcome` highlights it: 'refused' or 'damaged'. */
function log(text, outcome) {
  $('#log').append(h('li', { class: outcome }, h('time', { class: 'soft' }, clock(Date.now())), h('span', null, text)));
}

function write(worker, token) {
  const isLate = token < file.greatest;
  if (isLate && $('#checks').checked) {
    log(`The file refuses the write of ${worker}: its token ${short(token)} is older than ${short(file.greatest)}.`, 'refused');
    return false;
  }
  file.greatest = Math.max(file.greatest, token);
  file.text = `${worker} wrote this with token ${short(token)}`;
  setText($('#state-file'), file.text);
  if (isLate) log(`${worker} overwrites newer data. Nothing stopped it.`, 'damaged');
  else log(`${worker} writes with token ${short(token)}.`);
  return true;
}

/** Waits until the worker has the lock. */
async function acquire(worker) {
  for (;;) {
    try {
      const lease = await call('POST', `${lock}?${new URLSearchParams({ owner: worker, ttl: `${TTL_MS}ms`, wait: '10s' })}`);
      tokens.push(lease.fencing_token);
      log(`${worker} acquires the lock ${key} and gets token ${short(lease.fencing_token)}, ${lease.fencing_token}.`);
      return lease;
    } catch (error) {
      if (error.status !== 423) throw error; // Another worker has it.
    }
  }
}

async function tell() {
  const [a, b, button] = [$('#state-a'), $('#state-b'), $('#pause')];
  file.greatest = 0;
  tokens = [];
  $('#log').replaceChildren();
  setText($('#state-file'), 'Empty');
  const first = await acquire('worker-a');
  write('worker-a', first.fencing_token);
  setText(a, 'Has the lock, and extends its lease');
  setText(b, 'Waits for the lock');
  const second = acquire('worker-b');

  let resume;
  let isPaused = false;
  const resumed = new Promise((resolve) => (resume = resolve));
  button.textContent = 'Pause worker A';
  button.onclick = () => {
    if (isPaused) return resume();
    isPaused = true;
    button.disabled = true;
    button.textContent = 'Its lease ends in a moment';
    setText(a, 'Paused. It extends nothing and notices nothing');
    log('worker-a is paused, as by a full disk, a garbage collector or a suspended machine.');
  };
  const extend = setInterval(() => {
    if (!isPaused) call('PUT', `${lock}?${new URLSearchParams({ lease_id: first.lease_id, ttl: `${TTL_MS}ms` })}`).catch((error) => {
      if (isRefusal(error)) clearInterval(extend);
      log(error.message);
    });
  }, TTL_MS / 3);

  const next = await second.finally(() => clearInterval(extend));
  isPaused = true;
  setText(b, 'Has the lock');
  write('worker-b', next.fencing_token);
  button.textContent = 'Resume worker A';
  button.disabled = false;
  await resumed;
  log('worker-a resumes. It still believes that it has the lock.');
  await sleep(500);
  setText(a, write('worker-a', first.fencing_token) ? 'Has destroyed the work of worker B' : 'Was refused, and knows that it is late');
  await call('DELETE', `${lock}?${new URLSearchParams({ lease_id: next.lease_id })}`);
  setText(b, 'Is done');
}

async function start() {
  const button = $('#pause');
  try {
    await tell();
  } catch (error) {
    if (isRefusal(error)) return askForToken(error, "'*:try/'");
    log(error.message);
  }
  button.disabled = false;
  button.textContent = 'Start again';
  button.onclick = start;
}

$('#pause').onclick = start;

// The rows of the lock list, and the event streams and requests that keep them current.

import { $, h } from './dom.js';
import { askForToken, call, events, isRefusal, pathOf, untilVisible } from './gateway.js';
import { view } from './view.js';

/** Maximum number of rows loaded for one prefix. Selecting a longer prefix loads its rows. */
const MAX_ROWS = 10_000;
/** Size of the first page. It is small, so that it appears quickly. */
const FIRST_PAGE = 100;
const NEXT_PAGES = 1000;
/** Commonly used TTLs in seconds, for guessing the TTL of a lease. */
const COMMON_TTLS = [1, 2, 3, 5, 10, 15, 20, 30, 60, 90, 120, 180, 300, 600, 900, 1800, 3600];

/** The rows by their path, such as locks/deploy/shop. */
export const rows = new Map();
/** Whether a list has been received since the page was loaded. */
export let hasList = false;
/** The connected feeds, and the time at which a feed was disconnected. */
export const feeds = new Set();
export let feedLost = null;
/** The prefixes that are only partly loaded, and those that were loaded separately. */
export const incomplete = new Set();
const completed = new Set();
/** A marker for the latest listing of each prefix, to detect that an older one is superseded. */
const latest = new Map();
/** The path of the opened lock, if the gateway reported it as free. */
export let free = '';
let isScheduled = false;
/** Whether to inspect locks that the user has not opened. The first refusal ends this. */
let mayInspectAll = true;
let listener;

/** Sets the function that renders the rows after a change. */
export const onChange = (show) => (listener = show);

/** Calls the listener soon. Changes arrive in bursts, so they are batched. */
export function schedule() {
  if (isScheduled) return;
  isScheduled = true;
  setTimeout(() => {
    isScheduled = false;
    listener();
  }, 50);
}

/**
 * Watches all locks or semaphores under a prefix while the page is open. Reconnects with
 * exponential backoff.
 */
export async function follow(kind, prefix) {
  const feed = `${kind}?prefix=${encodeURIComponent(prefix)}&limit=${FIRST_PAGE}`;
  for (let pause = 500; ; pause = Math.min(2 * pause, 10_000)) {
    await untilVisible();
    const opened = Date.now();
    try {
      for await (const [name, data] of events(feed)) {
        if (name === 'state') {
          replaceAll(kind, prefix, data);
          feeds.add(feed);
          hasList = true;
          feedLost = null;
          schedule();
        } else if (data.key) {
          update(kind, data);
        } else {
          // Events were missed, or the gateway is shutting down. The next stream begins with a new
          // listing.
          break;
        }
      }
    } catch (error) {
      if (error.status === 401) return askForToken(error, 'list,inspect:');
      if (error.status === 403) return followAllowed(kind, prefix, error);
    }
    if (Date.now() - opened > 10_000) pause = 250;
    feeds.delete(feed);
    feedLost ??= Date.now();
    schedule();
    await new Promise((resume) => setTimeout(resume, pause));
  }
}

/**
 * Watches the prefixes that the token allows. Only the first two get a feed; the others are polled,
 * to leave connections free.
 */
function followAllowed(kind, refusedPrefix, refusal) {
  const prefixes = refusal.problem.allowed_prefixes ?? [];
  if (prefixes.length === 0 || prefixes.includes(refusedPrefix)) return askForToken(refusal, 'list,inspect:');
  prefixes.slice(0, 2).forEach((prefix) => follow(kind, prefix));
  prefixes.slice(2).forEach(async (prefix) => {
    while ($('.find')) { // Until the token form replaces the list.
      await untilVisible();
      await replaceAll(kind, prefix, { [kind]: [], next_cursor: '' });
      await new Promise((resume) => setTimeout(resume, 5000));
    }
  });
}

/** Replaces the rows under a prefix with a new listing, whose first page is `page`. */
async function replaceAll(kind, prefix, page) {
  const list = `${kind}/${prefix}`;
  const listed = {};
  latest.set(list, listed);
  const isBelow = (row) => row.kind === kind && row.key.startsWith(prefix);
  const before = [...rows.values()].filter(isBelow);
  before.forEach((row) => (row.isOld = true));
  page[kind].forEach((body) => update(kind, body));
  const isComplete = await addPages(kind, prefix, page.next_cursor);
  if (latest.get(list) !== listed) return; // A newer list has begun.
  if (isComplete) before.filter((row) => row.isOld).forEach((row) => remove(row.path));
}

/** Loads further pages, up to `MAX_ROWS` rows. Returns whether the listing is complete. */
async function addPages(kind, prefix, cursor) {
  for (let added = 0, failures = 0; cursor != null && added < MAX_ROWS && failures < 5; ) {
    const options = { prefix, limit: NEXT_PAGES, ...(cursor && { cursor }) };
    try {
      const page = await call('GET', `${kind}?${new URLSearchParams(options)}`);
      page[kind].forEach((body) => update(kind, body));
      cursor = page.next_cursor;
      added += page[kind].length;
    } catch {
      // Retry, because the gateway limits the number of concurrent list requests.
      failures += 1;
      await new Promise((resume) => setTimeout(resume, 1000));
    }
  }
  const isComplete = cursor == null;
  if (isComplete) incomplete.delete(`${kind}/${prefix}`);
  else incomplete.add(`${kind}/${prefix}`);
  return isComplete;
}

/** Loads the prefix selected in the URL, if the listing of a shorter prefix is incomplete. */
export function complete({ kind, prefix }) {
  const above = [...incomplete].some((path) => `${kind}/${prefix}`.startsWith(path));
  if (above && !incomplete.has(`${kind}/${prefix}`) && !completed.has(`${kind}/${prefix}`)) {
    completed.add(`${kind}/${prefix}`);
    addPages(kind, prefix, '');
  }
}

/** Guesses the TTL of a lease, which may have been acquired or extended before the page loaded. */
function likelyTtl({ expires_in_ms: left, held_for_ms: held }) {
  const common = COMMON_TTLS.find((seconds) => left <= 1000 * seconds) ?? 0;
  return Math.min(1000 * common, left + (held ?? Infinity));
}

function update(kind, body) {
  const path = pathOf(kind, body.key);
  const holders = (body.holders ?? [body.holder]).filter(Boolean);
  if (holders.length === 0) return remove(path);
  const now = Date.now();
  const row = rows.get(path) ?? newRow(kind, path, body.key);
  const waiters = (body.waiters ?? []).map((waiter) => ({ ...waiter, since: now - waiter.waits_for_ms }));
  // A known start is kept, or its displayed time would vary with the latency of each event.
  const starts = new Map(row.holders?.map((holder) => [holder.fencing_token, holder.since]));
  const remaining = holders.filter((holder) => starts.has(holder.fencing_token));
  if (remaining.length < row.holders?.length) row.hasAllEarlier = false;
  if (remaining.length === 0) row.earlier = null;
  row.holders = holders.map((holder) => ({
    ...holder,
    since: starts.get(holder.fencing_token) ?? (holder.held_for_ms == null ? null : now - holder.held_for_ms),
    ends: holder.expires_in_ms == null ? Infinity : now + holder.expires_in_ms,
  }));
  row.since = Math.min(...row.holders.map((holder) => holder.since));
  const isNewHolder = row.token !== holders[0].fencing_token;
  row.token = holders[0].fencing_token;
  row.ttl = Math.max(isNewHolder ? likelyTtl(holders[0]) : row.ttl, holders[0].expires_in_ms ?? 0);
  const elsewhere = body.waiters_elsewhere ?? 0;
  const here = body.waiting ?? waiters.length;
  row.waiting = here + elsewhere;
  row.unlisted = here - waiters.length;
  row.waitingAtSort ??= row.waiting;
  Object.assign(row, { limit: body.limit, waiters, elsewhere, isOld: false, isDrawn: false });
  if (body.earlier) {
    row.earlier = body.earlier.map((lease) => ({ ...lease, ended: now - lease.ended_before_ms }));
    row.hasAllEarlier = true;
  }
  rows.set(path, row);
  schedule();
}

function newRow(kind, path, key) {
  // Natural sort order: item-15 comes before item-143.
  const order = key.replace(/\d+/g, (digits) => digits.padStart(20, '0'));
  return { kind, path, key, order, element: h('li', { class: 'item', 'data-path': path }), ttl: 0 };
}

function remove(path) {
  const row = rows.get(path);
  if (!row) return;
  row.element.remove();
  rows.delete(path);
  schedule();
}

/** Inspects one lock, to get its earlier leases or because its lease should have expired. */
export async function refresh(row) {
  if (row.isAsked || !(mayInspectAll || row.isOpen)) return;
  row.isAsked = true;
  await inspect(row.path);
  row.isAsked = false;
}

export async function inspect(path) {
  const [kind] = path.split('/');
  try {
    const lock = await call('GET', path);
    // The gateway may have normalized the key.
    const named = pathOf(kind, lock.key);
    if (view.key === path) view.key = named;
    free = lock.state === 'free' || lock.held === 0 ? named : '';
    if (lock.state !== 'contended') update(kind, { earlier: [], ...lock });
  } catch (error) {
    // Without a quorum or the permission, keep the last known state.
    if (isRefusal(error)) mayInspectAll = false;
  }
}

/** Returns whether a row is a semaphore or a shared lock, even if it has only one holder now. */
export const isShared = (row) => row.limit != null || row.holders[0].mode === 'shared';

/** Returns the identity of a holder within its lock. Readers can share a fencing token. */
export const idOf = (holder) => `${holder.fencing_token} ${holder.slot} ${holder.owner}`;

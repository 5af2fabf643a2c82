// The rows of the lock list, and the event streams and requests that keep them current.

import { fold, h, quoted } from './dom.js';
import { askForToken, call, events, isRefusal, pathOf, untilVisible } from './gateway.js';
import { KINDS, openedKey, view } from './view.js';

/** Maximum number of rows loaded for one prefix. Selecting a longer prefix loads its rows. */
const MAX_ROWS = 10_000;
/** Size of the first page. It is small, so that it appears quickly. */
const FIRST_PAGE = 100;
const NEXT_PAGES = 1000;
/** Commonly used TTLs in seconds, for guessing the TTL of a lease. */
const COMMON_TTLS = [1, 2, 3, 5, 10, 15, 20, 30, 60, 90, 120, 180, 300, 600, 900, 1800, 3600];
/** The streams that all windows share. A browser allows six connections, and requests need two. */
const MAX_STREAMS = 4;
/** The interval at which a feed without a stream is listed. */
export const POLL_MS = 5000;
/** The silence after which a stream counts as stale. Its heartbeats are 4 s apart. */
const STALE_MS = 6500;

/** The rows by their path, such as locks/deploy/shop. */
export const rows = new Map();
/** The prefixes that the caller may list. The empty one covers all locks. */
export let prefixes = [];
/**
 * One feed for each kind and prefix. `heard` is the time of its last data, `isListed` says whether
 * it has loaded a list, and `isLost` whether its last request has failed.
 */
export let feeds = [];
/** The prefixes that are only partly loaded, and those that were loaded separately. */
export const incomplete = new Set();
const completed = new Set();
/** The last read of the opened lock: its `path`, and `isFree`, `isContended`, `waitingSet` or an `error`. */
export let opened = {};
/** The pending reads of single locks. `isOvertaken` says that an event of the lock came first. */
const reads = new Set();
/** Identifies this window among the visible ones, of which the newest get the streams. */
const started = performance.timeOrigin + Math.random();
const windows = new BroadcastChannel('streams');
/** How many streams each newer window wants, and when it said so. */
const newerWindows = new Map();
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

const sleep = (ms) => new Promise((resume) => setTimeout(resume, ms));

/** Returns whether a feed reports the changes of a row. */
export const isCovered = (row) => prefixes.some((prefix) => row.folded.startsWith(fold(prefix)));

/** Returns the time of the last data if a feed is lost or silent, and otherwise `null`. */
export function staleSince() {
  const isStale = (feed) => feed.isLost || Date.now() - feed.heard > STALE_MS + (feed.stream ? 0 : POLL_MS);
  const times = feeds.filter(isStale).map((feed) => feed.heard);
  return times.length > 0 ? Math.min(...times) : null;
}

/** Returns whether a feed gets one of the streams that the newer windows leave. */
function mayStream(feed) {
  const claims = [...newerWindows.values()].filter(({ heard }) => Date.now() - heard < 3000);
  return feeds.indexOf(feed) + claims.reduce((sum, { count }) => sum + count, 0) < MAX_STREAMS;
}

/** Tells the other windows how many streams this one wants. A claim ends unless it is repeated. */
export function claimStreams() {
  if (!document.hidden) windows.postMessage({ started, count: feeds.length });
}

addEventListener('pagehide', () => windows.postMessage({ started, count: 0 }));
windows.addEventListener('message', ({ data }) => {
  if (data.started > started) newerWindows.set(data.started, { count: data.count, heard: Date.now() });
  for (const feed of feeds) if (!mayStream(feed)) feed.stream?.abort();
});

/** Follows the locks and semaphores under these prefixes, and no longer any others. */
export function followPrefixes(allowed) {
  for (const feed of feeds) feed.stream?.abort();
  prefixes = [...new Set(allowed)].filter((prefix) => !allowed.some((other) => other !== prefix && prefix.startsWith(other)));
  feeds = prefixes.flatMap((prefix) => KINDS.map((kind) => ({ kind, prefix, heard: Date.now() })));
  incomplete.clear();
  claimStreams();
  feeds.forEach(follow);
  schedule();
}

/** Keeps the rows of a feed current, by a stream or by polling. Retries with exponential backoff. */
async function follow(feed) {
  for (let pause = 500; feeds.includes(feed); pause = Math.min(2 * pause, 10_000)) {
    await untilVisible();
    const began = Date.now();
    try {
      await (mayStream(feed) ? stream(feed) : poll(feed));
    } catch (error) {
      if (isRefusal(error) && feeds.includes(feed)) return followAllowed(feed, error);
    }
    if (Date.now() - began > 10_000) pause = 250;
    // A feed that only changes between streaming and polling goes on at once.
    if (mayStream(feed) !== Boolean(feed.stream) && !feed.isLost) continue;
    feed.isLost = true;
    schedule();
    await sleep(pause);
  }
}

async function stream(feed) {
  const { kind, prefix } = feed;
  feed.stream = new AbortController();
  for await (const [name, data] of events(`${kind}?prefix=${encodeURIComponent(prefix)}&limit=${FIRST_PAGE}`, feed.stream)) {
    // Events were missed, or the gateway is shutting down. The next stream begins with a new list.
    if (name && name !== 'state' && !data.key) return;
    feed.heard = Date.now();
    for (const read of reads) read.isOvertaken ||= data?.key && read.path === pathOf(kind, data.key);
    // Later events wait for the list, so that none of its pages undoes them.
    if (name === 'state') {
      // The gateway may have restarted, and forgotten the earlier leases.
      for (const row of rows.values()) if (row.kind === kind) row.hasAllEarlier = false;
      await replaceAll(feed, data);
    } else if (name) update(kind, data);
  }
}

/** Lists the locks of a feed at intervals, until a stream is free for it. */
async function poll(feed) {
  feed.stream = null;
  while (feeds.includes(feed) && !document.hidden) {
    await replaceAll(feed, { [feed.kind]: [], next_cursor: '' });
    await sleep(POLL_MS);
    if (mayStream(feed)) return;
  }
}

/**
 * Follows the prefixes that a refusal allows. If there are none, asks for another token, unless this
 * one may inspect the opened lock.
 */
function followAllowed(feed, refusal) {
  const allowed = refusal.problem.allowed_prefixes ?? [];
  const isUsable = allowed.length > 0 && !allowed.includes(feed.prefix);
  followPrefixes(isUsable ? allowed : []);
  if (isUsable) return;
  if (!view.key || refusal.status === 401) return askForToken(refusal, 'list,inspect:');
  inspect(view.key);
}

/** Replaces the rows of a feed with a new listing, whose first page is `page`. */
async function replaceAll(feed, page) {
  const { kind, prefix } = feed;
  const before = [...rows.values()].filter((row) => row.kind === kind && row.folded.startsWith(fold(prefix)));
  before.forEach((row) => (row.isOld = true));
  page[kind].forEach((body) => update(kind, body));
  const isComplete = await addPages(kind, prefix, page.next_cursor);
  if (isComplete) before.filter((row) => row.isOld).forEach((row) => remove(row.path));
  Object.assign(feed, { heard: Date.now(), isListed: true, isLost: false });
  schedule();
}

/** Loads further pages, up to `MAX_ROWS` rows. Returns whether the listing is complete. */
async function addPages(kind, prefix, cursor) {
  for (let added = 0, failures = 0; cursor != null && added < MAX_ROWS; ) {
    const options = { prefix, limit: NEXT_PAGES, ...(cursor && { cursor }) };
    try {
      const page = await call('GET', `${kind}?${new URLSearchParams(options)}`);
      page[kind].forEach((body) => update(kind, body));
      cursor = page.next_cursor;
      added += page[kind].length;
    } catch (error) {
      // Retry, because the gateway limits the number of concurrent list requests.
      failures += 1;
      if (failures === 5 || isRefusal(error)) throw error;
      await sleep(1000);
    }
  }
  const isComplete = cursor == null;
  if (isComplete) incomplete.delete(`${kind}/${prefix}`);
  else incomplete.add(`${kind}/${prefix}`);
  return isComplete;
}

/** Returns whether a view may lack rows, because a listing that overlaps it is incomplete. */
export function isPartial({ kind, prefix }) {
  const path = KINDS.includes(kind) ? `${kind}/${prefix}` : '';
  return [...incomplete].some((other) => other.startsWith(path) || (path.startsWith(other) && !completed.has(path)));
}

/** Loads the prefix selected in the URL, if the listing of a shorter prefix is incomplete. */
export async function complete({ kind, prefix }) {
  const path = `${kind}/${prefix}`;
  if (incomplete.has(path) || completed.has(path) || ![...incomplete].some((other) => path.startsWith(other))) return;
  completed.add(path);
  incomplete.add(path);
  await addPages(kind, prefix, '').catch(() => {}); // It stays incomplete, and the note says so.
  schedule();
}

/** Guesses the TTL of a lease, which may have been acquired or extended before the page loaded. */
function likelyTtl({ expires_in_ms: left, held_for_ms: held }) {
  const common = COMMON_TTLS.find((seconds) => left <= 1000 * seconds) ?? 0;
  return Math.min(1000 * common, left + (held ?? Infinity));
}

/** Returns a holder whose `expires_in_ms` is the end of its lease, without the delay after it. */
const withoutDelay = (holder) => (holder.lock_delay_ms ? { ...holder, expires_in_ms: holder.expires_in_ms - holder.lock_delay_ms } : holder);

function update(kind, body) {
  const path = pathOf(kind, body.key);
  const holders = (body.holders ?? [body.holder]).filter(Boolean).map(withoutDelay);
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
  const live = row.holders.filter((holder) => !holder.ended);
  row.isReserved = live.length === 0;
  row.since = Math.min(...(row.isReserved ? row.holders : live).map((holder) => holder.since));
  const isNewHolder = row.token !== holders[0].fencing_token;
  row.token = holders[0].fencing_token;
  row.ttl = Math.max(isNewHolder ? likelyTtl(holders[0]) : row.ttl, holders[0].expires_in_ms ?? 0);
  const elsewhere = body.waiters_elsewhere ?? 0;
  const here = body.waiting ?? waiters.length;
  row.waiting = here + elsewhere;
  row.unlisted = here - waiters.length;
  row.waitingAtSort ??= row.waiting;
  Object.assign(row, { limit: body.limit, waitingSet: body.waiting_set, waiters, elsewhere, updated: now, isOld: false, isDrawn: false });
  if (body.earlier) setEarlier(row, body);
  rows.set(path, row);
  if (opened.path === path) opened = {};
  schedule();
}

/** Marks the leases that ended before this time and have a lock_delay. No event reports its start. */
export function beginDelays(row, time) {
  for (const holder of row.holders.filter(({ ended, ends, lock_delay_ms: delay }) => !ended && delay && ends < time)) {
    Object.assign(holder, { ended: 'expired', ends: holder.ends + holder.lock_delay_ms });
    Object.assign(row, { isReserved: row.holders.every(({ ended }) => ended), isDrawn: false });
    schedule();
  }
}

/** Takes the earlier leases from a response. They are complete if it names the row's holders. */
function setEarlier(row, { earlier = [], holder, holders = [holder] }) {
  const tokensOf = (list) => String(list.map((one) => one?.fencing_token));
  // A known end is kept, or its displayed time would vary with the latency of each read.
  const ends = new Map(row.earlier?.map((lease) => [idOf(lease), lease.ended]));
  row.earlier = earlier.map((lease) => ({ ...lease, ended: ends.get(idOf(lease)) ?? Date.now() - lease.ended_before_ms }));
  row.hasAllEarlier = tokensOf(holders.filter(Boolean)) === tokensOf(row.holders);
  row.isDrawn = false;
  schedule();
}

function newRow(kind, path, key) {
  // Natural sort order: item-15 comes before item-143.
  const order = key.replace(/\d+/g, (digits) => digits.padStart(20, '0'));
  return { kind, path, key, folded: fold(key), order, element: h('li', { class: 'item', 'data-path': path }), ttl: 0 };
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

async function inspect(path) {
  const [kind] = path.split('/');
  const read = { path };
  reads.add(read);
  let result;
  try {
    const lock = await call('GET', path).finally(() => reads.delete(read));
    // The event may be newer, so the response must not replace its holders and waiters.
    if (read.isOvertaken) return rows.has(path) && setEarlier(rows.get(path), lock);
    // The gateway may have normalized the key.
    const named = pathOf(kind, lock.key);
    if (view.key === path) view.key = named;
    const isContended = lock.state === 'contended' || lock.contended;
    result = { path: named, folded: fold(lock.key), waitingSet: lock.waiting_set, isContended, isFree: !isContended && (lock.state === 'free' || lock.held === 0) };
    if (lock.state !== 'contended') update(kind, { earlier: [], ...lock });
  } catch (error) {
    if (isRefusal(error)) mayInspectAll = false;
    if (isRefusal(error) && feeds.length === 0 && path === view.key) askForToken(error, quoted(`inspect:${openedKey()}`));
    result = { path, error };
  }
  // A row that a feed covers keeps its last known state. Any other would be stale without a mark.
  const row = rows.get(result.path);
  if (row) row.isUnread = Boolean(result.error);
  if (row && !isCovered(row) && (result.error || result.isContended)) remove(row.path);
  if (result.path === view.key && !rows.has(view.key)) opened = result;
  schedule();
}

/**
 * Reads the opened lock again, because no event reports that a set has joined its queue or reserved
 * it. Removes other rows that no feed covers.
 */
export async function inspectOpened() {
  if (opened.path !== view.key) opened = {};
  for (const row of rows.values()) if (row.path !== view.key && !isCovered(row)) remove(row.path);
  if (view.key && opened.error?.status !== 400) await inspect(view.key);
}

/** Returns whether a row is a semaphore or a shared lock, even if it has only one holder now. */
export const isShared = (row) => row.limit != null || row.holders[0].mode === 'shared';

/** Returns the identity of a holder within its lock. Readers can share a fencing token. */
export const idOf = (holder) => `${holder.fencing_token} ${holder.slot} ${holder.owner}`;

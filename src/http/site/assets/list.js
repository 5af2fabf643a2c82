// The lock list: its rows, the prefix tree, and the notes that say how current and complete it is.

import { SHOWN_METADATA, compareWithEarlier, details, timeLeft } from './details.js';
import { askToForce, updateDialog } from './dialog.js';
import { $, bdi, clock, countdown, fold, h, isUrl, ownerOf, render, saveSelection, setText, span } from './dom.js';
import { curl, hasToken, pathOf } from './gateway.js';
import { POLL_MS, beginDelays, feeds, isCovered, isPartial, isShared, opened, prefixes, refresh, rows, staleSince } from './streams.js';
import { KINDS, addressOf, openedKey, pathAround, view } from './view.js';

/** Rows per part of a long list. The browser does not render parts that are off screen. */
const PART = 50;
/** The most prefixes that the tree shows below one prefix. */
const MAX_BRANCHES = 200;
/** The most levels of prefixes that the tree shows. */
const MAX_DEPTH = 3;
/**
 * Safari before version 18 does not report which parts are on screen, so all parts count as visible
 * there.
 */
const REPORTS_VISIBILITY = 'oncontentvisibilityautostatechange' in document.body;

/** The parts of lists that are on the screen. */
const visible = new Set();
const rowsIn = (part) => [...part.children].map((element) => rows.get(element.dataset.path));
/**
 * Whether to keep the opened lock scrolled into view while the lists grow. The first user input
 * ends this.
 */
let isArriving = false;

export const setArriving = (value) => (isArriving = value);

const hasList = () => feeds.every((feed) => feed.isListed);
const isLimited = () => !prefixes.includes('');

const isInView = (row) => (view.kind === 'waiting' ? row.waiting > 0 : !view.kind || (row.kind === view.kind && row.folded.startsWith(view.prefix)));

function isShown(row) {
  if (row.path === view.key) return true;
  if (!isInView(row)) return false;
  const words = fold(view.filter).trimEnd().toLowerCase();
  if (!words) return true;
  const texts = [row.key, ...row.holders.flatMap((holder) => [holder.owner ?? '', ...Object.entries(holder.metadata ?? {}).map((entry) => entry.join(' '))])];
  return texts.some((text) => fold(text).toLowerCase().includes(words));
}

const byName = (a, b) => (a.order < b.order ? -1 : Number(a.order > b.order));
/**
 * The sort orders. No sort key changes while a lock is held, so rows do not move under the pointer.
 */
const ORDERS = {
  name: byName,
  held: (a, b) => a.since - b.since || byName(a, b),
  waiting: (a, b) => b.waitingAtSort - a.waitingAtSort || byName(a, b),
};

/** Distributes rows over the parts of a list. Elements already in position are not moved. */
function fill(list, shown) {
  const parts = list.children;
  const needed = Math.ceil(shown.length / PART);
  for (let index = 0; index < needed; index += 1) {
    const part = parts[index] ?? list.appendChild(h('ul', { class: 'part', contentvisibilityautostatechange: seen }));
    if (!REPORTS_VISIBILITY) visible.add(part);
    let next = part.firstElementChild;
    for (const { element } of shown.slice(index * PART, (index + 1) * PART)) {
      if (element === next) next = next.nextElementSibling;
      else part.insertBefore(element, next);
    }
    while (part.children.length > PART) part.lastElementChild.remove(); // For the next part.
  }
  while (parts.length > needed) {
    visible.delete(list.lastElementChild);
    list.lastElementChild.remove();
  }
}

function seen({ target: part, skipped }) {
  if (skipped) return visible.delete(part);
  visible.add(part);
  rowsIn(part).forEach(tick);
}

/** The focused element if it is in a row, with that row and its neighbours. */
let lastFocus = null;

addEventListener('pointerdown', () => (lastFocus = null), { capture: true });
addEventListener('focusin', ({ target }) => {
  if (target.closest?.('dialog')) return; // The focus returns from there.
  const item = target.closest?.('.item');
  lastFocus = item && { target, items: [item, item.nextElementSibling, item.previousElementSibling] };
});

/** Moves the focus to the nearest place after its element has been removed. */
function rescueFocus() {
  if (!lastFocus || lastFocus.target.isConnected || document.activeElement !== document.body) return;
  const name = lastFocus.items.find((item) => item?.isConnected)?.querySelector('.name');
  (name ?? $('#opened:not(:empty)') ?? $('#note:not(:empty)') ?? $('.item .name'))?.focus({ preventScroll: true });
}

export function show() {
  const focused = document.activeElement;
  const restoreSelection = saveSelection();
  const sorted = [...rows.values()].sort(ORDERS[view.sort || 'name']);
  let isOrderOld = false;
  for (const kind of KINDS) {
    const list = document.getElementById(kind);
    const shown = sorted.filter((row) => {
      const belongsHere = row.kind === kind && isShown(row);
      if (row.kind === kind && !belongsHere) row.element.remove();
      return belongsHere;
    });
    shown.filter((row) => !row.isDrawn || row.isOpen !== (row.path === view.key)).forEach(draw);
    fill(list, shown);
    isOrderOld ||= view.sort === 'waiting' && shown.some((row, index) => index > 0 && shown[index - 1].waiting < row.waiting);
    list.parentElement.hidden = shown.length === 0;
  }
  // Restore the focus, which is lost when its row moves.
  if (focused.isConnected && focused !== document.activeElement) focused.focus({ preventScroll: true });
  restoreSelection();
  showTree(sorted);
  $('#sort-again').hidden = !isOrderOld;
  if ($('dialog').open) updateDialog();
  if (view.isReleasing && rows.has(view.key) && !$('dialog').open) askToForce(rows.get(view.key));
  $('.head').hidden = !$('.item');
  showStatus();
  rescueFocus();
  keepOpenedInView();
}

/** Scrolls to the opened lock, unless the user has taken over. Of a tall one, it shows the top. */
export function keepOpenedInView() {
  const element = isArriving && rows.get(view.key)?.element;
  if (!element) return;
  element.scrollIntoView({ block: 'nearest' });
  element.querySelector('.row')?.scrollIntoView({ block: 'nearest' });
}

/** Says why the opened lock has no row. */
function noteOnOpened(stale) {
  if (opened.path !== view.key || rows.has(view.key)) return null;
  const key = h('code', null, bdi(openedKey()));
  if (opened.isFree && opened.waitingSet && !stale) {
    return [key, ' has no holder, but is reserved for the waiting set of ', ownerOf(opened.waitingSet), '. Later requests wait, or are refused.'];
  }
  const namesake = KINDS.map((kind) => rows.get(pathOf(kind, openedKey()))).find(Boolean);
  const link = namesake && h('a', { href: addressOf(namesake.path) }, `${namesake.kind.slice(0, -1)} with this name`);
  if (opened.isFree) return stale ? null : [key, ' is free.', link && [' The ', link, ' is held.']];
  return ['Who holds ', key, ' is unknown. ', opened.error?.message ?? 'No majority of the nodes agrees on a holder.'];
}

/** Says why the list has no rows, as far as that is known. */
function noteOnEmpty(stale) {
  if (!hasList()) return `Which ${rows.size > 0 ? 'other ' : ''}locks are held is unknown until the gateway responds with a list.`;
  if (isPartial(view)) return `Only ${rows.size.toLocaleString('en')} are loaded. Choose a prefix to see all below it.`;
  if ($('.item')) return null;
  if (stale) return `The list had no such lock at ${clock(stale)}. What is held now is unknown.`;
  if (isLimited() && (view.key || prefixes.length === 0)) return null;
  if (view.prefix && !isCovered({ folded: view.prefix })) return ['You may not list all of ', h('code', null, bdi(view.prefix)), ', so what is locked there is unknown.'];
  if (rows.size > 0 && view.key) return null;
  if (rows.size > 0 && view.filter) return 'No held lock here matches the filter.';
  if (view.prefix && isLimited()) return ['Nothing is locked under ', h('code', null, bdi(view.prefix)), '.'];
  if (rows.size > 0) return view.kind === 'waiting' ? 'No request waits for a listed lock.' : 'Nothing is listed here.';
  if (isLimited()) return 'Nothing is locked there.';
  return [`Nothing is locked. ${hasToken() ? 'With a token that allows it, acquire' : 'Acquire'} a lock for half a minute, and it appears here:`,
    curl('locks/hello?ttl=30s')];
}

/** Offers to open the key in the filter if no row matches, because a lock without a holder has none. */
function offerToOpen() {
  const key = fold(view.filter).trimEnd();
  const kind = view.kind === 'semaphores' ? view.kind : 'locks';
  const path = pathOf(kind, key);
  if (!key || key.endsWith('/') || path === view.key || $('.item:not(.open)')) return null;
  return h('a', { href: addressOf(path) }, `Open the ${kind.slice(0, -1)} `, h('code', null, bdi(key)));
}

/** Says which rows the filter may have missed. */
function noteOnFilter() {
  const keys = [...rows.values()].filter((row) => row.holders.length > SHOWN_METADATA && isInView(row)).map(({ key }) => key);
  const named = keys.length > 3 ? `${keys.length} keys` : keys.join(', ');
  return keys.length > 0 && ['The filter cannot search the metadata of ', bdi(named), `: the gateway shows none for more than ${SHOWN_METADATA} holders.`];
}

/** Says how current and how complete the list is. */
function showStatus() {
  if (!$('#note')) return; // The token form is shown.
  const stale = staleSince();
  const notes = {
    limited: prefixes.length === 0 ? 'You may not list locks, but can open one by its link.' : isLimited() && ['You may list only the locks under ', prefixes.map((prefix, index) => [index > 0 && ', ', h('code', null, bdi(prefix))]), '.'],
    empty: (stale || hasList() || rows.size === 0) && noteOnEmpty(stale),
    offer: offerToOpen(),
    filter: view.filter.trim() !== '' && noteOnFilter(),
  };
  render($('#opened'), noteOnOpened(stale));
  render($('#note'), Object.entries(notes).map(([name, note]) => note && h('div', { 'data-key': name }, note)));
  const row = rows.get(view.key);
  const lock = row ?? (opened.isFree && opened);
  const isPolled = feeds.length === 0 || feeds.some((feed) => !feed.stream) || (lock && !isCovered(lock));
  const fresh = feeds.length === 0 && !lock ? '' : !hasList() ? 'Connecting' : isPolled ? `Updated every ${POLL_MS / 1000} s` : 'Live';
  setText($('#live'), stale ? `Not live. ${hasList() ? `List as of ${clock(stale)}` : 'No list yet'}` : fresh);
  $('#live').classList.toggle('warn', stale !== null);
}

/**
 * Renders the prefix tree with the number of locks under each prefix. The selected prefix is
 * expanded.
 */
function showTree(all) {
  const options = [];
  const link = (path, label, count, isHere, depth = 0) => {
    const number = hasList() ? ` (${count})` : '';
    options.push(h('option', { value: addressOf(path), 'data-key': path }, `${'\u2003'.repeat(depth)}${label.replaceAll(' ', '\u00A0')}${number}`));
    return h('li', { class: `depth${depth}`, 'data-key': path },
      h('a', { href: addressOf(path), 'aria-current': isHere && 'page' }, bdi(label), ' ', hasList() && h('span', null, count)));
  };
  const branch = (kind, locks, prefix, depth) => {
    const below = new Map();
    for (const { key } of locks) {
      const end = key.indexOf('/', prefix.length) + 1;
      if (end > 0) below.set(key.slice(0, end), (below.get(key.slice(0, end)) ?? 0) + 1);
    }
    const isSelected = (path) => view.kind === kind && view.prefix.startsWith(path);
    const listed = depth > MAX_DEPTH ? [] : [...below].sort().filter(([path], index) => index < MAX_BRANCHES || isSelected(path));
    const items = listed.map(([path, count]) => [
      link(pathOf(kind, path.slice(0, -1)) + '/', path.slice(prefix.length), count, view.kind === kind && view.prefix === path, depth),
      isSelected(path) && branch(kind, locks.filter(({ key }) => key.startsWith(path)), path, depth + 1),
    ]);
    if (listed.length === below.size) return items;
    const rest = `${below.size - listed.length} more not shown. Use the filter.`;
    options.push(h('option', { disabled: true }, `${'\u2003'.repeat(depth)}${rest}`));
    return [items, h('li', { class: 'rest soft', 'data-key': `rest of ${kind}/${prefix}` }, rest)];
  };
  const blocking = all.filter((row) => row.waiting > 0).length;
  const tree = h('ul', null,
    link('', isLimited() ? 'All you may list' : 'Everything', all.length, !view.kind),
    link('waiting', 'Blocking others', blocking, view.kind === 'waiting'),
    KINDS.map((kind) => {
      const locks = all.filter((row) => row.kind === kind);
      const label = kind === 'locks' ? 'Locks' : 'Semaphores';
      return locks.length > 0 && [link(`${kind}/`, label, locks.length, view.kind === kind && !view.prefix), branch(kind, locks, '', 1)];
    }));
  render($('nav'), tree);
  const menu = $('.find select');
  // Options must not move while the user picks one. :is() keeps a browser without :open from throwing.
  if (menu.matches(':is(:open)')) return;
  render(menu, options);
  menu.value = addressOf(pathAround());
}

/** Renders a metadata entry. A URL becomes a link. */
function value(name, text) {
  if (isUrl(text)) return h('a', { href: text, target: '_blank', rel: 'noreferrer' }, bdi(name), ' ↗');
  return [h('span', { class: 'soft' }, bdi(name), ' '), bdi(text)];
}

/**
 * Follows the link of a row with the current filter, which may have changed since the row was
 * rendered.
 */
function keepFilter(event) {
  if (event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  location.hash = addressOf(event.currentTarget.hash.slice(2).split('?')[0]);
}

/** Renders an owner so that a narrow column cuts its middle: the end of a pod's name identifies it. */
function withSuffix({ owner }) {
  const letters = [...new Intl.Segmenter().segment(owner ?? '')].map(({ segment }) => segment);
  if (letters.length <= 16) return ownerOf({ owner });
  return bdi([h('span', null, letters.slice(0, -12).join('')), h('span', null, letters.slice(-12).join(''))], { class: 'owner', title: owner });
}

function draw(row) {
  const { element, holders, limit } = row;
  const isOpen = row.path === view.key;
  const isOne = holders.length === 1 && limit == null;
  const folders = row.key.split('/');
  const leaf = folders.pop();
  const metadata = Object.entries(holders[0].metadata ?? {});
  const remark = [isShared(row) && 'shared', holders[0].ended].filter(Boolean).join(', ');
  row.isDrawn = true;
  row.isOpen = isOpen;
  element.classList.toggle('open', isOpen);
  element.classList.toggle('reserved', row.isReserved);
  render(element,
    h('div', { class: 'row' },
      h('a', { class: 'name', href: addressOf(isOpen ? pathAround() : row.path), click: keepFilter, 'aria-expanded': String(isOpen), title: row.key },
        h('span', { class: 'folders' }, folders.map((folder) => [bdi(folder), '/'])), bdi(leaf, { class: 'leaf' })),
      h('span', { class: 'who' }, limit != null ? `${holders.length} of ${limit} slots` : isOne ? [withSuffix(holders[0]), remark && h('span', { class: 'soft' }, ` (${remark})`)] : `${holders.length} share it`),
      h('span', { class: 'meta' }, isOne && metadata.map(([name, text]) => h('span', null, value(name, text)))),
      h('span', { class: 'held', 'data-keep': true }),
      h('span', { class: 'left', 'data-keep': true }, h('i', { 'aria-hidden': 'true' }), h('span')),
      h('span', { class: 'waiting' }, row.waiting > 0 && [h('b', null, row.waiting), h('span', { class: 'sr' }, ' waiting')])),
    isOpen ? details(row, isOne) : '');
  row.held = element.querySelector('.held');
  row.left = element.querySelector('.left');
  tick(row);
  if ((isOpen || (isOne && row.waiting > 0)) && !row.hasAllEarlier) refresh(row);
}

/** When the times stopped because the list is not live, or `null`. */
let stoppedAt = null;

function tick(row) {
  const [first] = row.holders;
  stoppedAt = staleSince() && (stoppedAt ?? Date.now());
  const now = stoppedAt ? Math.max(stoppedAt, row.updated) : Date.now();
  const isOne = row.holders.length === 1 && row.limit == null;
  const { isLong, text } = compareWithEarlier(row);
  setText(row.held, row.isReserved ? 'reserved' : row.since ? `${isLong ? '▲ ' : ''}${span(now - row.since)}` : '');
  row.held.classList.toggle('warn', isLong);
  row.held.title = isLong ? text : '';
  for (const element of row.element.querySelectorAll('[data-since]')) setText(element, span(now - element.dataset.since));
  for (const element of row.element.querySelectorAll('[data-ends]')) {
    setText(element, ('reserved' in element.dataset ? countdown : timeLeft)(element.dataset.ends - now));
  }
  const left = first.ends - now;
  row.left.hidden = !isOne || left === Infinity;
  row.left.classList.toggle('late', left < row.ttl / 3);
  row.left.classList.toggle('ended', left <= 0);
  row.left.firstChild.style.setProperty('--part', Math.min(1, Math.max(0, left / row.ttl)).toFixed(2));
  setText(row.left.lastChild, row.isReserved ? `free in ${countdown(left)}` : timeLeft(left));
}

/** Updates the status, and the times of the rows on the screen. */
export function tickVisible() {
  showStatus();
  if ($('dialog').open) updateDialog();
  for (const row of [...visible].flatMap(rowsIn)) {
    tick(row);
    // If a lease has expired and its row is still shown, its lock_delay has begun or an event was missed.
    const overdue = Date.now() - 2000 - (feeds.some((feed) => !feed.stream) ? POLL_MS : 0);
    if (!staleSince() && row.holders.some(({ ends }) => ends < overdue)) {
      beginDelays(row, overdue);
      refresh(row);
    }
  }
}

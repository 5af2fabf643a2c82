// The details of an opened lock: its holders, its waiters and its earlier leases.

import { askToForce, nameOf } from './dialog.js';
import { bdi, clock, countdown, h, isUrl, ownerOf, span } from './dom.js';
import { idOf, isShared } from './streams.js';
import { addressOf } from './view.js';

/** The number of holders beyond which the gateway shows no metadata. */
export const SHOWN_METADATA = 16;

/** Renders the time elapsed since `since`. It is updated while it is on screen. */
const ago = (since, attributes) => h('span', { 'data-since': since, ...attributes }, span(Date.now() - since));

/** Formats the shortest and the longest time for which these leases were held. */
function rangeOf(leases) {
  const times = leases.map((lease) => lease.held_for_ms);
  const [least, most] = [span(Math.min(...times)), span(Math.max(...times))];
  return least === most ? most : `${least} to ${most}`;
}

/**
 * Compares how long the current lease has been held with the earlier leases. The gateway remembers
 * only some, so they need not be the last ones. Only a released lease shows how long the work takes.
 */
export function compareWithEarlier(row) {
  if (row.isReserved) return { isLong: false, text: '' };
  const released = (row.earlier ?? []).filter(({ end }) => end === 'released');
  const lost = (row.earlier ?? []).filter(({ end }) => end !== 'released');
  const isLong = released.length > 0 && released.every((lease) => Date.now() - row.since > 2 * lease.held_for_ms);
  const some = ({ length }) => (length === 1 ? 'An earlier holder' : `${length} earlier holders`);
  const sentences = [
    released.length > 0 && `${some(released)} needed ${rangeOf(released)}.`,
    lost.length > 0 && `${some(lost)} lost it after ${rangeOf(lost)}.`,
  ];
  return { isLong, text: sentences.filter(Boolean).join(' ') };
}

export const timeLeft = (ms) => (ms > 0 ? countdown(ms) : 'ended');

/** Says why a lock is reserved for a holder whose lease has ended. */
function reservation(holder) {
  const left = h('span', { 'data-ends': holder.ends, 'data-reserved': true }, countdown(holder.ends - Date.now()));
  return holder.ended === 'released'
    ? [ownerOf(holder), ' has released it. Its min_hold keeps it reserved for ', left, '.']
    : ['The lease of ', ownerOf(holder), ' has expired, but that holder may still be working. The lock stays reserved for ', left, '.'];
}

/** Renders the metadata of a holder as the entries of a description list. */
function metadataOf(holder) {
  return Object.entries(holder.metadata ?? {}).map(([name, text]) => [
    h('dt', { 'data-key': name }, bdi(name)),
    h('dd', { 'data-key': name }, isUrl(text) ? h('a', { href: text, target: '_blank', rel: 'noreferrer' }, text) : bdi(text)),
  ]);
}

/** Renders one holder of a semaphore or a shared lock, with the button that removes it. */
function holderItem(row, holder) {
  const id = idOf(holder);
  const label = (text) => h('span', { class: 'soft' }, text, ' ');
  // The button outlives `holder`, which each extension replaces.
  const click = () => askToForce(row, row.holders.find((other) => idOf(other) === id) ?? holder);
  return h('li', { 'data-key': id },
    h('span', null, holder.slot != null && label(`Slot ${holder.slot}`), h('b', null, ownerOf(holder))),
    h('dl', null, h('dt', null, 'Token'), h('dd', null, holder.fencing_token ?? 'none'), metadataOf(holder)),
    h('span', null, holder.ended ? 'Expired, but may still be working' : holder.since && [label('Held for'), ago(holder.since)]),
    h('span', null, holder.ends !== Infinity && [label(holder.ended ? 'Reserved for' : 'Time left'), h('span', { 'data-ends': holder.ends }, timeLeft(holder.ends - Date.now()))]),
    holder.fencing_token && h('button', { class: 'bad', 'aria-label': `Remove ${nameOf(holder)}…`, click }, 'Remove…'));
}

export function details(row, isOne) {
  const [first] = row.holders;
  const { isLong, text } = compareWithEarlier(row);
  const hasLongMetadata = Object.entries(first.metadata ?? {}).some((entry) => entry.join('').length > 40);
  const holders = isShared(row)
    ? h('div', { class: 'holders' }, h('h3', null, 'Holders'),
      row.holders.length > SHOWN_METADATA && h('p', { class: 'soft' }, `The gateway shows no metadata while there are more than ${SHOWN_METADATA} holders.`),
      h('ol', null, row.holders.map((holder) => holderItem(row, holder))))
    : h('div', { class: hasLongMetadata && 'wide' }, h('dl', null,
      h('dt', null, 'Since'), h('dd', null, first.since ? clock(first.since) : 'unknown'),
      h('dt', null, 'Token'), h('dd', null, first.fencing_token ?? 'none'),
      metadataOf(first)));
  const waiters = row.waiters.map((waiter) => h('li', { 'data-key': waiter.owner },
    h('span', null, ownerOf(waiter), waiter.mode && h('span', { class: 'soft' }, ` (${waiter.set ? 'a set of locks' : waiter.mode})`)),
    h('span', { class: 'soft asked' }, 'asked ', ago(waiter.since), ' ago')));
  const earlier = (row.earlier ?? []).map((lease) =>
    h('li', { 'data-key': lease.fencing_token }, h('span', null, ownerOf(lease), lease.end === 'forced' && ' (released by force)', lease.end === 'expired' && ' (expired)'), h('span', { class: 'soft' }, `${span(lease.held_for_ms)}, until ${clock(lease.ended)}`)));
  return h('div', { class: 'more' },
    isOne && first.ended && h('p', { class: 'say', 'data-key': 'reserved' }, reservation(first)),
    isOne && !first.ended && first.since && h('p', { class: 'say' }, ownerOf(first), ' has had it for ', ago(first.since), '. ', h('span', { class: isLong && 'warn' }, text)),
    holders,
    h('div', null, h('h3', null, 'Waiting in this gateway, in this order'), waiters.length > 0 ? h('ol', { class: 'list' }, waiters) : 'No one',
      row.waitingSet && h('p', null, 'Reserved for the waiting set of ', ownerOf(row.waitingSet), '. Later requests wait for that set.'),
      row.unlisted > 0 && h('p', null, `${row.unlisted} more in this gateway`),
      row.elsewhere > 0 && h('p', null, `${row.elsewhere} in other gateways`)),
    earlier.length > 0 && h('div', null, h('h3', null, 'Earlier leases that this gateway remembers'), h('ul', { class: 'list' }, earlier)),
    h('div', { class: 'last', 'data-key': 'last' },
      h('button', { class: 'bad', click: () => (location.hash = addressOf(row.path, { release: 'true' })) }, isShared(row) ? 'Remove all holders…' : 'Release by force…')));
}

// The dialog that releases a lock by force.

import { $, bdi, countdown, h, ownerOf, render, setText } from './dom.js';
import { GatewayError, ProxyError, call, hasToken } from './gateway.js';
import { idOf, isShared, opened, rows } from './streams.js';

/** Whether a forced release awaits its response. */
let isSending = false;

/** Renders the consequences in the open dialog again, after its lock has changed. */
export let updateDialog = () => {};

export const nameOf = (holder) => holder.owner ?? 'a client without a name';

/** Says who is first in the queue. That may change, and a set may pass from the queue of another lock. */
function whoIsFirst({ waiters: [waiter], waitingSet, elsewhere, isUnread }) {
  if (isUnread) return 'Its queue cannot be read, so this page does not know who is first.';
  const first = waitingSet && !(waiter?.waits_for_ms > waitingSet.waits_for_ms) ? waitingSet : waiter;
  if (!first) return elsewhere > 0 ? 'Requests wait for it in other gateways.' : 'No request is in its queue now.';
  return [ownerOf(first), first.set && ', which waits for a set of locks,',
    elsewhere > 0 && first === waiter ? ' is first in the queue of this gateway now. Requests also wait in other gateways.' : ' is first in the queue now.'];
}

/** Says what a forced release does to the other listed locks of a set, which have the same token. */
function restOfSet(row) {
  if (isShared(row) || !row.token) return null;
  const isMember = (other) => other !== row && !isShared(other) && idOf(other.holders[0]) === idOf(row.holders[0]);
  const keys = [...rows.values()].filter(isMember).map(({ key }) => key).sort();
  const named = keys.length > 3 ? `${keys.length} other locks` : keys.join(', ');
  return keys.length > 0 && h('li', null, 'The lease keeps ', bdi(named), ' until it ends, but can no longer be extended.');
}

/** Names up to three holders, and counts more. */
const namesOf = (holders) => (holders.length > 3 ? `${holders.length} holders` : holders.map(nameOf).join(', '));

/** Says what a forced release means for `holders`, whose leases have all `ended` in the same way. */
function effectOn(holders, ended) {
  if (holders.length === 0) return null;
  const names = bdi(namesOf(holders));
  const left = Math.max(...holders.map((holder) => holder.ends)) - Date.now();
  const item = (...text) => h('li', { class: ended && 'warn' }, text);
  if (ended === 'released') {
    return item('Nothing is stuck: ', names, ` has released it, and it is free in ${countdown(left)}. Until then, min_hold keeps the job from running twice. This removes that guard.`);
  }
  if (ended) return item(names, ` may still be working on an expired lease. For another ${countdown(left)}, the reservation keeps the next holder out. This removes that guard.`);
  const atMost = left === Infinity ? '' : `, at most for ${countdown(left)}`;
  const [goes, its] = holders.length > 1 ? ['go', 'their'] : ['goes', 'its'];
  return item(names, ` ${goes} on working until an extension of ${its} lease is refused${atMost}.`);
}

/** Renders the question of the dialog, and what follows if `holders` are removed. */
function consequences(row, holders, only) {
  const names = namesOf(holders);
  const key = h('code', null, bdi(row.key));
  const later = row.holders.filter((holder) => !holders.includes(holder));
  const isReserved = holders.every((holder) => holder.ended);
  return [
    h('h2', { id: 'ask' }, isReserved ? ['End the reservation of ', key, ' for '] : ['Take ', key, ' from '], bdi(names), '?'),
    h('ul', null,
      only && h('li', null, 'This removes only the holder with the token ', h('code', null, only.fencing_token), '.'),
      !only && isShared(row) && h('li', null, later.length === 0 ? 'This removes all current holders, including the healthy ones.'
        : ['This removes the holders from before you opened this dialog, including the healthy ones. It leaves ', bdi(namesOf(later)), ', who came later.']),
      [undefined, 'released', 'expired'].map((ended) => effectOn(holders.filter((holder) => holder.ended === ended), ended)),
      !isReserved && restOfSet(row),
      h('li', null, whoIsFirst(row), row.limit == null && row.waiting > 0 && later.length > 0 && ' A request for the exclusive lock waits until no holder is left.'),
      holders[0].ended !== 'released' && h('li', null, 'Late writes of ', bdi(names), ' are refused only where the data checks fencing tokens.'),
      hasToken() && h('li', null, 'Your API token needs the permission ', h('code', null, 'force'), '.')),
  ];
}

/** Shows the result of a forced release at the edge of the screen, wherever the list is scrolled. */
function showResult(...text) {
  $('#result').hidden = false;
  $('#result p').replaceChildren(...text);
  $('#result p').focus({ preventScroll: true });
}

/** Keeps the second click of a double click from reaching what the dialog has covered. */
function ignoreSecondClick() {
  const ignore = (event) => {
    if (event.detail < 2) return;
    event.preventDefault();
    event.stopPropagation();
  };
  for (const name of ['mousedown', 'click']) addEventListener(name, ignore, { capture: true, once: true });
}

/** Opens the dialog that removes the holder `only` by force, or all current holders without it. */
export function askToForce(row, only) {
  const dialog = $('dialog');
  const asked = only ? [only] : row.holders;
  const newest = Math.max(...asked.map((holder) => holder.fencing_token ?? 0));
  const isMeant = (holder) => (only ? idOf(holder) === idOf(only) : (holder.fencing_token ?? 0) <= newest);
  /** Returns the holders of `lock` that the request removes, or the original ones if none is left. */
  const meantIn = (lock) => (lock?.holders?.some(isMeant) ? lock.holders.filter(isMeant) : asked);
  const summary = h('div');
  const reason = h('input', { id: 'reason', required: true, autocomplete: 'off', maxlength: 256 });
  const failure = h('p', { class: 'warn', role: 'alert' });
  const action = h('button', { class: 'bad do' }, only ? 'Remove this holder' : isShared(row) ? 'Remove all holders' : 'Release by force');
  const fields = h('div', null, h('label', { for: 'reason' }, 'Reason, for the log (required)'), reason);
  const cancel = h('button', { type: 'button', click: () => dialog.close() });
  const isOpen = () => dialog.open && summary.isConnected;
  let mayHaveReleased = false;

  /** Sends the request, and returns the sentence that reports its result. */
  const force = async () => {
    // The response names no holders, and the list may lag behind, so they are read first.
    const isSeveral = !only && isShared(row);
    const fresh = isSeveral ? await call('GET', row.path).catch(() => null) : null;
    const meant = meantIn(fresh ?? rows.get(row.path));
    const [key, names] = [bdi(row.key), bdi(namesOf(meant))];
    // A holder without a token is another program. The gateway explains that, but refuses the token 0 first.
    const options = { force: true, fencing_token: newest || 1, reason: reason.value, exact: Boolean(only) };
    const { released } = await call('DELETE', `${row.path}?${new URLSearchParams(options)}`);
    if (released && meant.every((holder) => holder.ended)) return [key, ' is no longer reserved for ', names, '.'];
    if (released) return [key, ' was taken from ', names, '.'];
    if (mayHaveReleased) return [names, ' no longer held ', key, '. Your earlier request may have released it.'];
    return ['Nothing was removed: ', names, ' no longer held ', key, '.'];
  };
  const submit = async (event) => {
    event.preventDefault();
    reason.value = reason.value.trim();
    if (isSending || !reason.reportValidity()) return;
    isSending = true;
    action.ariaDisabled = 'true'; // A disabled button would lose the focus.
    failure.textContent = '';
    try {
      const result = await force();
      if (isOpen()) dialog.close();
      ignoreSecondClick();
      showResult(...result);
    } catch (error) {
      const isRefused = error instanceof ProxyError || (error instanceof GatewayError && error.status < 500);
      mayHaveReleased ||= !isRefused;
      failure.textContent = `${error.message}${mayHaveReleased ? ' The lock may have been released. A retry removes no later holder.' : ''}`;
      if (isOpen()) failure.scrollIntoView({ block: 'nearest' });
      else showResult(bdi(row.key), ': ', failure.textContent);
    }
    isSending = false;
    action.ariaDisabled = null;
  };
  updateDialog = () => {
    const current = rows.get(row.path);
    const hasLeft = !current?.holders.some(isMeant);
    if (!only && isShared(row)) setText(action, current?.holders.every(isMeant) === false ? 'Remove earlier holders' : 'Remove all holders');
    // After a lost response, a retry completes the release on the nodes that have missed it.
    const mayBeHeld = !current && (mayHaveReleased || Boolean(opened.error || opened.isContended));
    const isPointless = hasLeft && !isSending && !mayBeHeld;
    if (isPointless && [reason, action].includes(document.activeElement)) cancel.focus();
    fields.hidden = action.hidden = isPointless;
    setText(cancel, isPointless ? 'Close' : 'Cancel');
    render(summary, hasLeft ? [h('h2', { id: 'ask' }, h('code', null, bdi(row.key)), ' is no longer listed as held by ', bdi(namesOf(asked)), '.')]
      : consequences(current, meantIn(current), only));
  };
  updateDialog();
  dialog.replaceChildren(h('form', { submit }, summary, fields, failure, h('p', { class: 'buttons' }, cancel, action)));
  $('#result').hidden = true;
  dialog.showModal();
  reason.focus({ preventScroll: true });
  dialog.scrollTop = 0; // A long dialog begins with its question.
}

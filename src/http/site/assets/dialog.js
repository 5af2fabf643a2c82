// The dialog that releases a lock by force.

import { $, bdi, countdown, h, ownerOf } from './dom.js';
import { call } from './gateway.js';
import { idOf, isShared, rows, schedule } from './streams.js';

/** The message about the user's last action. */
export let done = '';

export const forgetResult = () => (done = '');

export const nameOf = (holder) => holder.owner ?? 'a client without a name';

/** Says who gets the lock or a slot after a forced release that leaves `kept` holders. */
function whoIsNext(row, kept) {
  if (row.waiting === 0) return 'No one waits for it.';
  if (row.limit == null && kept > 0) return 'A request for the exclusive lock waits until no holder is left.';
  return [row.elsewhere > 0 ? 'A waiting request' : ownerOf(row.waiters[0]), ` gets ${row.limit == null ? 'the lock' : 'a slot'} next.`];
}

/** Says what a forced release does to the other listed locks of a set, which have the same token. */
function restOfSet(row) {
  if (isShared(row) || !row.token) return null;
  const isMember = (other) => other !== row && !isShared(other) && idOf(other.holders[0]) === idOf(row.holders[0]);
  const keys = [...rows.values()].filter(isMember).map(({ key }) => key).sort();
  const named = keys.length > 3 ? `${keys.length} other locks` : keys.join(', ');
  return keys.length > 0 && h('li', null, 'The lease keeps ', bdi(named), ' until it ends, but can no longer be extended.');
}

/** Opens the dialog that removes the holder `only` by force, or all current holders without it. */
export function askToForce(row, only) {
  const dialog = $('dialog');
  const holders = only ? [only] : row.holders;
  const kept = row.holders.length - holders.length;
  const tokens = new Set(holders.map((holder) => holder.fencing_token));
  const newest = Math.max(...holders.map((holder) => holder.fencing_token ?? 0));
  const action = only ? 'Remove this holder' : isShared(row) ? 'Remove all holders' : 'Release by force';
  const reason = h('input', { id: 'reason', required: true, autocomplete: 'off', maxlength: 200 });
  const failure = h('p', { class: 'warn', role: 'alert' });
  const owners = holders.map(nameOf);
  const names = owners.length > 3 ? `all ${owners.length} holders` : owners.join(', ');
  const ends = Math.max(...holders.map((holder) => holder.ends));
  const atMost = ends === Infinity ? '' : `, at most for ${countdown(ends - Date.now())}`;
  const [goes, its] = owners.length > 1 ? ['go', 'their'] : ['goes', 'its'];
  const submit = async (event) => {
    event.preventDefault();
    const current = rows.get(row.path);
    if (!only && !current?.holders.some((holder) => tokens.has(holder.fencing_token))) {
      failure.textContent = current ? 'Another holder has it now. Close this dialog to see who.' : 'It is free already.';
      return;
    }
    try {
      const options = { force: true, fencing_token: newest, reason: reason.value.trim(), exact: Boolean(only) };
      const { released } = await call('DELETE', `${row.path}?${new URLSearchParams(options)}`);
      done = released ? `${row.key} was taken from ${names}. ` : `Nothing was removed: ${names} no longer held ${row.key}. `;
      dialog.close();
      schedule();
    } catch (error) {
      failure.textContent = error.message;
    }
  };
  dialog.replaceChildren(h('form', { submit },
    h('h2', { id: 'ask' }, 'Take ', h('code', null, bdi(row.key)), ' from ', bdi(names), '?'),
    h('ul', null,
      only && h('li', null, 'This removes only the holder with the token ', h('code', null, newest), '.'),
      !only && isShared(row) && h('li', null, 'This removes all current holders, including the healthy ones.'),
      h('li', null, bdi(names), ` ${goes} on working until an extension of ${its} lease is refused${atMost}.`),
      restOfSet(row),
      h('li', null, whoIsNext(row, kept)),
      h('li', null, 'Late writes of ', bdi(names), ' are refused only where the data checks fencing tokens.')),
    h('label', { for: 'reason' }, 'Reason, for the log (required)'), reason, failure,
    h('p', { class: 'buttons' }, h('button', { type: 'button', click: () => dialog.close() }, 'Cancel'), h('button', { class: 'bad do' }, action))));
  dialog.showModal();
  reason.focus();
}

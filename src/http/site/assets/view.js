// What the lock list shows, as selected by the URL fragment.
//
// #/locks/deploy/ is a prefix, #/locks/deploy/shop opens one lock, and #/waiting shows the locks
// that have waiters. ?q= filters, ?sort= sorts, and ?release opens the dialog that releases the
// opened lock by force.

import { fold } from './dom.js';
import { pathOf } from './gateway.js';

export const KINDS = ['locks', 'semaphores'];

/** The current view. `key` is the path of the opened lock. */
export const view = { kind: '', prefix: '', key: '', filter: '', sort: '', isReleasing: false };

/**
 * Percent-decodes a string, or returns it unchanged if that fails: a truncated URL may end in the
 * middle of a character.
 */
function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** Returns the key of the opened lock. */
export const openedKey = () => view.key.split('/').slice(1).map(decoded).join('/');

/** Updates `view` from the URL fragment. */
export function readAddress() {
  const [path, query] = location.hash.slice(2).split('?');
  const [kind, ...rest] = path.split('/');
  const key = rest.map(decoded).join('/');
  const isPrefix = !KINDS.includes(kind) || key === '' || key.endsWith('/');
  const options = new URLSearchParams(query);
  const filter = options.get('q') ?? '';
  const sort = ['name', 'held', 'waiting'].includes(options.get('sort')) ? options.get('sort') : '';
  const isReleasing = options.has('release');
  // An opened lock is shown within the list in which the user found it.
  const prefix = isPrefix ? fold(key) : kind === view.kind && key.startsWith(view.prefix) ? view.prefix : '';
  const around = isPrefix ? kind : view.kind === 'waiting' || kind === view.kind ? view.kind : '';
  Object.assign(view, { kind: around, prefix, key: isPrefix ? '' : pathOf(kind, key), filter, sort, isReleasing });
}

/** Returns the URL fragment for a path, with the current options overridden by `change`. */
export function addressOf(path, change) {
  const options = Object.entries({ q: view.filter, sort: view.sort, ...change });
  const query = new URLSearchParams(options.filter(([, text]) => text));
  return `#/${path}${String(query) && `?${query}`}`;
}

/** Returns the path of the list that contains the opened lock. */
export function pathAround() {
  if (!view.kind || view.kind === 'waiting') return view.kind;
  return `${view.kind}/${view.prefix.split('/').map(encodeURIComponent).join('/')}`;
}

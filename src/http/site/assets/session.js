// The sign-in that all pages of a tab share: the API token, and the lease id of the API page.
//
// A page belongs to the sign-in under which it was loaded, and is loaded again when that has ended.

const TOKEN = 'redlockd-token';
const LEASE_ID = 'redlockd-lease-id';

const randomId = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, '0')).join('');

/** The API token, or `null`. */
export let token = sessionStorage.getItem(TOKEN);

/** The lease id of the examples on the API page. Each sign-in has its own, which identifies it. */
export const leaseId = sessionStorage.getItem(LEASE_ID) ?? randomId();
sessionStorage.setItem(LEASE_ID, leaseId);

/** Returns whether the user has signed out or changed the token since this page was loaded. */
export const hasEnded = () => sessionStorage.getItem(LEASE_ID) !== leaseId || sessionStorage.getItem(TOKEN) !== token;

/**
 * Returns the token in a pasted string, which may begin with "Bearer", or `undefined` if it has none.
 * @param {string} text
 */
export const tokenIn = (text) => text.match(/^\s*(?:bearer\s+)?([!-~]+)\s*$/i)?.[1];

/** Hides the page at once, because the gateway may be slow to send it again. */
function reload() {
  document.documentElement.style.display = 'none';
  location.reload();
}

/**
 * Ends the sign-in, and begins one with this token, or without any.
 * @param {string | null} next
 */
export function changeToken(next) {
  sessionStorage.removeItem(LEASE_ID);
  if (next === null) sessionStorage.removeItem(TOKEN);
  else sessionStorage.setItem(TOKEN, next);
  reload();
}

/**
 * Adds a token to a sign-in that has none. The page has nothing to forget, so it keeps what the user has typed.
 * @param {string} first
 */
export function addToken(first) {
  sessionStorage.setItem(TOKEN, (token = first));
}

// Back and Forward restore a page from the browser's cache, with all that it showed and knew.
addEventListener('pageshow', () => hasEnded() && reload());

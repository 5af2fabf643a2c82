// The API client of the web UI. It calls the gateway that served the page.

import { $, command, h, quoted } from './dom.js';
import { changeToken, hasEnded, token, tokenIn } from './session.js';

/** An error response from the gateway. */
export class GatewayError extends Error {
  constructor(status, problem) {
    super(problem.detail);
    this.status = status;
    this.problem = problem;
  }
}

/** A refusal by a reverse proxy instead of the gateway, such as a request to sign in. */
export class ProxyError extends Error {}

export const hasToken = () => token !== null;

/** Names the token in use without revealing it: a JWT by its subject, and another by its end. */
export function describeToken() {
  if (!token) return '';
  try {
    const claims = atob(token.split('.')[1].replaceAll('-', '+').replaceAll('_', '/'));
    const { sub } = JSON.parse(new TextDecoder().decode(Uint8Array.from(claims, (byte) => byte.charCodeAt(0))));
    if (sub) return `Token of ${sub}`;
  } catch {
    // It is not a JWT.
  }
  return token.length < 32 ? 'Token' : `Token …${token.slice(-4)}`;
}

/**
 * Renders a curl command that the user can run unchanged. It takes the token from an environment
 * variable.
 */
export function curl(path) {
  const url = new URL(path, document.baseURI.split('#')[0]);
  const token = hasToken() ? '-H "Authorization: Bearer $REDLOCKD_TOKEN" ' : '';
  return command(`curl -L --max-redirs 0 --fail-with-body ${token}-X POST -d '' ${quoted(url)}`);
}

/** Returns the path of a lock or semaphore, relative to the gateway. */
export const pathOf = (kind, key) => `${kind}/${key.split('/').map(encodeURIComponent).join('/')}`;

async function request(path, options, accept, bearer = token) {
  if (hasEnded()) throw new Error('You have signed out.');
  // The browser would resolve such a segment, and request another path.
  if (/^[^?]*\/\.\.?(\/|\?|$)/.test(path)) throw new GatewayError(400, { detail: 'A key cannot have the segment "." or "..".' });
  const headers = { Accept: accept, ...(bearer && { Authorization: `Bearer ${bearer}` }) };
  // The gateway never redirects these requests, but a proxy may redirect to its own page.
  const response = await fetch(path, { ...options, headers, cache: 'no-store', redirect: 'manual' });
  if (response.ok && response.headers.get('Content-Type')?.startsWith(accept)) return response;
  const problem = await response.json().catch(() => null);
  if (typeof problem?.code === 'string' && problem.detail) throw new GatewayError(response.status, problem);
  const proxy = 'A proxy in front of the gateway';
  if (response.status >= 500) throw new Error(`${proxy} responded with status ${response.status}.`);
  const what = response.type === 'opaqueredirect' ? 'redirected the request'
    : response.ok ? 'responded with a page of its own' : `refused the request with status ${response.status}`;
  throw new ProxyError(`${proxy} ${what}. If your session there has ended, reload this page.`);
}

/** Returns whether the gateway rejected the token, or the token lacks a permission. */
export const isRefusal = (error) => error.status === 401 || error.status === 403;

/** The errors of refused reads, by path. */
const refusals = new Map();

/**
 * Sends a request and returns its JSON body. A refused read is not sent again until the page is
 * reloaded, because each refusal counts towards the alert RedlockdCallersRefused.
 */
export async function call(method, path, otherToken) {
  const isRead = method === 'GET' && !otherToken;
  if (isRead && refusals.has(path)) throw refusals.get(path);
  try {
    const response = await request(path, { method, signal: AbortSignal.timeout(10_000) }, 'application/json', otherToken);
    return await response.json();
  } catch (error) {
    // The caller turns to the allowed prefixes instead, and those may change again.
    if (isRead && isRefusal(error) && !error.problem.allowed_prefixes) refusals.set(path, error);
    // The browser's own messages, such as "Failed to fetch", explain nothing.
    if (error.name === 'TimeoutError') throw new Error('The gateway did not respond within 10 s.');
    if (error.name !== 'Error') throw new Error('The connection to the gateway failed.');
    throw error;
  }
}

/**
 * Idle timeout of an event stream. The gateway sends a heartbeat every 4 seconds, so a stream that
 * stays silent for this long is dead.
 */
const IDLE_TIMEOUT_MS = 25_000;

/** Waits until the tab is visible. */
export const untilVisible = () => new Promise((resume) => {
  if (document.hidden) document.addEventListener('visibilitychange', resume, { once: true });
  else resume();
});

/**
 * Yields the name and the data of each event, and no name for a heartbeat, until the stream ends or
 * the controller `lost` aborts it. The stream is also closed when the tab is hidden, because a
 * browser allows only six connections to a gateway across all tabs.
 */
export async function* events(path, lost) {
  const leave = () => lost.abort();
  document.addEventListener('visibilitychange', leave);
  let silence = setTimeout(leave, IDLE_TIMEOUT_MS);
  try {
    const response = await request(path, { signal: lost.signal }, 'text/event-stream');
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let text = ''; ; ) {
      const { value, done } = await reader.read();
      if (done) return;
      clearTimeout(silence);
      silence = setTimeout(leave, IDLE_TIMEOUT_MS);
      const parts = (text + value).split('\n\n');
      text = parts.pop();
      for (const part of parts) {
        const [, name, data] = part.match(/^event: (.*)\ndata: (.*)$/) ?? [];
        yield name ? [name, JSON.parse(data)] : [];
      }
    }
  } finally {
    document.removeEventListener('visibilitychange', leave);
    clearTimeout(silence);
    lost.abort();
  }
}

/**
 * Shows a form that asks for a token, and signs in with it if the gateway knows it. `permission` is
 * the permission that the page needs.
 */
export function askForToken(refusal, permission) {
  if ($('#token')) return; // The user may be typing.
  $('dialog')?.close();
  for (const part of ['#result', '#sort-again']) $(part)?.setAttribute('hidden', '');
  for (const part of ['nav', '#live']) $(part)?.replaceChildren();
  const isRefused = hasToken();
  const input = h('input', { id: 'token', type: 'password', autocomplete: 'off', required: true, pattern: '\\s*([Bb]earer\\s+)?[!-~]+\\s*', 'aria-describedby': 'why' });
  const submit = async (event) => {
    event.preventDefault();
    const entered = tokenIn(input.value);
    const error = await call('GET', 'nodes', entered).then(() => null, (error) => error);
    // Other errors say nothing against the token, such as a 403 for lack of the permission admin.
    if (error?.status !== 401) return changeToken(entered);
    Object.assign($('#why'), { className: 'warn', textContent: error.message });
  };
  const why = isRefused ? refusal.message : 'It stays in this tab, and is forgotten when you close it.';
  $('main').replaceChildren(
    h('div', { class: 'alone' },
      h('h2', null, 'This gateway needs a token'),
      h('form', { submit },
        h('label', { for: 'token' }, 'Token'), input,
        h('p', { id: 'why', role: 'status', class: isRefused ? 'warn' : 'soft' }, why),
        h('p', { class: 'buttons' }, h('button', null, 'Continue'))),
      h('p', { class: 'soft' }, 'No token? An administrator of the gateway makes one:'),
      command(`redlockd token new --name you --allow ${permission} --file tokens.toml`)));
  input.focus();
}

// DOM helpers for both pages. Strings from callers are only ever inserted as text nodes, never as
// HTML.

export const $ = (selector) => document.querySelector(selector);

/**
 * Creates an element. Function attributes become event listeners. Attributes and children that are
 * `null` or `false` are omitted.
 */
export function h(tag, attributes, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (typeof value === 'function') element.addEventListener(name, value);
    else if (value != null && value !== false) element.setAttribute(name, value === true ? '' : value);
  }
  element.append(...children.flat(Infinity).filter((child) => child != null && child !== false));
  return element;
}

/**
 * Isolates a string, so that right-to-left characters in it do not reorder the surrounding text.
 */
export const bdi = (text, attributes) => h('bdi', attributes, text);

/** Sets the text of an element only if it differs, which preserves the user's selection. */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Returns the identity of a node among its siblings. */
const identityOf = (node) => `${node.nodeName} ${node.dataset?.key ?? ''}`;

/**
 * Replaces the children of an element, but reuses the nodes that are there, which preserves the
 * user's selection and focus.
 *
 * Siblings with the same tag and `data-key` are reused in order. They keep their event listeners,
 * so the key must cover what a listener depends on. An element with `data-keep` is left as it is.
 */
export function render(element, ...children) {
  const unused = new Map();
  for (const node of element.childNodes) {
    if (!unused.has(identityOf(node))) unused.set(identityOf(node), []);
    unused.get(identityOf(node)).push(node);
  }
  const nodes = children.flat(Infinity).filter(Boolean).map((child) => {
    const wanted = child instanceof Node ? child : new Text(child);
    const existing = unused.get(identityOf(wanted))?.shift();
    if (existing) patch(existing, wanted);
    return existing ?? wanted;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  let next = element.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else element.insertBefore(node, next);
  }
}

/** Gives a node the attributes and the content of `wanted`. */
function patch(node, wanted) {
  if (node.isEqualNode(wanted)) return;
  if (node instanceof Text) return patchText(node, wanted.data);
  if (node.hasAttribute('data-keep')) return;
  for (const name of node.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) node.setAttribute(name, value);
  render(node, [...wanted.childNodes]);
}

/** Replaces only the part of a text node that differs, such as a countdown in a sentence. */
function patchText(node, text) {
  const shortest = Math.min(node.length, text.length);
  let [prefix, suffix] = [0, 0];
  while (prefix < shortest && node.data[prefix] === text[prefix]) prefix += 1;
  while (prefix + suffix < shortest && node.data.at(-1 - suffix) === text.at(-1 - suffix)) suffix += 1;
  node.replaceData(prefix, node.length - prefix - suffix, text.slice(prefix, text.length - suffix));
}

/** Returns a function that restores the selection, which is lost when its element moves. */
export function saveSelection() {
  const selection = getSelection();
  const { anchorNode, anchorOffset, focusNode, focusOffset, isCollapsed } = selection;
  const exists = (node, offset) => node.isConnected && offset <= (node.length ?? node.childNodes.length);
  return () => {
    const isLost = !isCollapsed && (selection.anchorNode !== anchorNode || selection.focusNode !== focusNode);
    if (isLost && exists(anchorNode, anchorOffset) && exists(focusNode, focusOffset)) {
      selection.setBaseAndExtent(anchorNode, anchorOffset, focusNode, focusOffset);
    }
  };
}

const two = (number) => String(number).padStart(2, '0');

/** Formats a duration in milliseconds: 3725000 → 1 h 2 min. */
export function span(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  const minutes = Math.floor(seconds / 60);
  const hours = Math.floor(minutes / 60);
  if (minutes < 1) return `${seconds} s`;
  if (hours < 1) return `${minutes} min`;
  if (hours < 24) return `${hours} h ${minutes % 60} min`;
  return `${Math.floor(hours / 24)} d ${hours % 24} h`;
}

/** Formats milliseconds as a countdown: 65000 → 1:05. An hour or more is formatted by `span`. */
export function countdown(ms) {
  const seconds = Math.max(0, Math.ceil(ms / 1000));
  if (seconds >= 3600) return span(1000 * seconds);
  return `${Math.floor(seconds / 60)}:${two(seconds % 60)}`;
}

/**
 * Formats a time of day in the user's time zone. Adds the weekday if it is not today, or the date
 * if it is six or more days ago.
 */
export function clock(time) {
  const date = new Date(time);
  const text = [date.getHours(), date.getMinutes(), date.getSeconds()].map(two).join(':');
  if (date.toDateString() === new Date().toDateString()) return text;
  const isRecent = Date.now() - time < 6 * 24 * 3_600_000;
  return `${date.toLocaleDateString('en', isRecent ? { weekday: 'short' } : { month: 'short', day: 'numeric' })} ${text}`;
}

/** Renders a command line with a copy button. */
export function command(text) {
  const code = h('code', null, text);
  const copy = async ({ target }) => {
    getSelection().selectAllChildren(code);
    // The Clipboard API exists only on pages served over HTTPS or from localhost.
    const isCopied = await navigator.clipboard?.writeText(text).then(() => true, () => false);
    target.textContent = isCopied || document.execCommand('copy') ? 'Copied' : 'Selected';
  };
  return h('div', { class: 'code', 'data-key': text, 'data-keep': true }, code, h('button', { type: 'button', click: copy }, 'Copy'));
}

/** Returns whether a string is one HTTP URL and nothing else. */
export const isUrl = (text) => /^https?:\/\/\S+$/.test(text) && URL.canParse(text);

/** Quotes a string for a shell. */
export const quoted = (text) => `'${String(text).replaceAll("'", "'\\''")}'`;

/** Renders the owner of a holder or a waiter. */
export const ownerOf = ({ owner }) => (owner ? bdi(owner) : h('span', { class: 'soft' }, 'no name'));

/** Normalizes a string as the gateway does a prefix, so that strings which look the same match. */
export const fold = (text) => text.replace(/[\u00AD\u200B\u2060\uFEFF]/g, '').replaceAll('\u00A0', ' ').normalize().trimStart();

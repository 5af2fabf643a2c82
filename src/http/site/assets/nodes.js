// The state of the nodes in the header, and the alarm below it.

import { $, command, countdown, h, render, setText } from './dom.js';
import { GatewayError, ProxyError, call } from './gateway.js';

/** The findings of a healthy first start, which need no attention. */
const USUAL_FINDINGS = ['one_node', 'new_data'];

/** Shows which nodes vote. A token without the permission admin sees only how many. */
export async function showNodes() {
  let state;
  try {
    state = await call('GET', 'nodes');
  } catch {
    state = await call('GET', 'readyz').catch((error) => {
      if (error instanceof ProxyError) return { isBlockedByProxy: true };
      return error instanceof GatewayError ? { unready: error.message } : { isGone: true };
    });
  }
  const { gateway, version, nodes, voting, required, findings = [], unready, isGone, isBlockedByProxy } = state;
  if (isBlockedByProxy) return showProxyError();
  $('#gateway').hidden = !gateway;
  if (gateway) setText($('#gateway'), `${version} on ${gateway}`);
  const list = Array.isArray(nodes) ? nodes : [];
  const copying = (node) => h('li', { class: 'copying', title: 'It votes, but is not settled yet. Do not restart another node.' },
    h('span', { class: 'mark' }), node.name, ' copying locks');
  const mark = (node) => h('li', { class: node.state, title: node.reason },
    h('span', { class: 'mark' }), node.name, node.state === 'up'
      ? h('span', { class: 'sr' }, ' votes')
      : ` ${node.state === 'quarantined' ? 'returns' : node.state}${node.ready_in_ms ? ` in ${countdown(node.ready_in_ms)}` : ''}`);
  render($('#nodes'), list.map((node) => (node.copying ? copying(node) : mark(node))));
  const hasQuorum = required <= voting;
  const count = nodes?.length ?? nodes;
  const quorum = isGone ? 'The gateway does not respond' : unready ? 'Not ready' : `${voting} of ${count} nodes vote, ${required} needed`;
  setText($('#quorum'), quorum);
  $('#quorum').classList.toggle('bad', !hasQuorum);
  const reasons = list.filter((node) => node.state !== 'up').map((node) => h('li', { 'data-key': node.name }, h('b', null, node.name), ` is ${node.state}. ${node.reason ?? ''}`));
  $('#alarm').hidden = hasQuorum;
  render($('#alarm'),
    h('h2', null, isGone ? 'The gateway does not respond' : 'No lock can be acquired, extended or released'),
    h('p', null, unready ?? (isGone ? 'Reconnecting.' : 'Too few nodes vote. Holders must stop when their leases end. No other caller gets their locks before that.')),
    h('ul', null, reasons),
    ...findings.filter((finding) => finding.command).map((finding) => [h('p', null, finding.advice), command(finding.command)]));
  const details = $('#findings');
  details.hidden = findings.length === 0;
  details.classList.toggle('usual', findings.every(({ code }) => USUAL_FINDINGS.includes(code)));
  const isStaleTokens = ({ code }) => code === 'stale_tokens';
  const hasStaleTokens = findings.some(isStaleTokens);
  findings.sort((a, b) => isStaleTokens(b) - isStaleTokens(a));
  const total = findings.length === 1 ? '1 finding' : `${findings.length} findings`;
  setText(details.firstChild, hasStaleTokens ? `Tokens file not loaded, ${total}` : total);
  details.firstChild.classList.toggle('bad', hasStaleTokens);
  render(details.lastChild, findings.map((finding) => h('li', { 'data-key': `${finding.code} ${finding.node}` },
    h('h3', null, finding.node && `${finding.node}: `, finding.problem), h('p', null, finding.why), h('p', { class: 'soft' }, finding.advice),
    finding.command && command(finding.command))));
}

/** Reports that a proxy blocks this user's requests, so the state of the locks is unknown. */
function showProxyError() {
  $('#nodes').replaceChildren();
  setText($('#quorum'), 'No response from the gateway');
  $('#alarm').hidden = false;
  render($('#alarm'),
    h('h2', null, 'A proxy in front of the gateway refuses this page'),
    h('p', null, 'Your session there may have ended. ', h('a', { href: '', click: () => location.reload() }, 'Sign in again')));
}

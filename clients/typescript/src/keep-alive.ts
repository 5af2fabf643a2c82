import type { HttpRequest, Transport } from "./transport.js";

/** If two of three gateways are cut off, these reach the third one 99 times in 100. */
const FIRST_CLOSES = 10;
/** After those, the gateways may close one connection in this time. */
const CLOSE_INTERVAL = 1000;

/**
 * Returns a transport that asks the gateways to keep most connections while an HTTPS address only responds with 503.
 *
 * A gateway without a quorum closes connections, so that a load balancer can lead the client to another gateway. If all of them lack
 * the quorum, that only costs TLS handshakes, which can take most of a core.
 */
export function keepingAlive(transport: Transport): Transport {
  /** A token bucket of closes for each address whose latest response was a 503. */
  const emptyAt = new Map<string, number>();

  const takeClose = (origin: string, empty: number): boolean => {
    const now = performance.now();
    const next = Math.max(empty, now - FIRST_CLOSES * CLOSE_INTERVAL) + CLOSE_INTERVAL;
    if (next <= now) {
      emptyAt.set(origin, next);
    }
    return next <= now;
  };

  return {
    ...transport,
    async send(url, request) {
      const origin = /^https:\/\/[^/]*/i.exec(url)?.[0];
      if (origin === undefined) {
        return transport.send(url, request);
      }
      const empty = emptyAt.get(origin);
      const mayClose = empty === undefined || takeClose(origin, empty);
      const answer = await transport.send(url, mayClose ? request : withKeepAlive(request));
      if (answer.status !== 503) {
        emptyAt.delete(origin);
      } else if (!emptyAt.has(origin)) {
        emptyAt.set(origin, -Infinity);
      }
      return answer;
    },
  };
}

function withKeepAlive(request: HttpRequest): HttpRequest {
  const { Prefer: others } = request.headers;
  const Prefer = others === undefined ? "keep-alive" : `${others}, keep-alive`;
  return { ...request, headers: { ...request.headers, Prefer } };
}

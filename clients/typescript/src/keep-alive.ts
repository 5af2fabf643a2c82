import type { HttpRequest, Transport } from "./transport.js";

/** If two of three gateways are cut off, these reach the third one 99 times in 100. */
const FIRST_CLOSES = 10;
/** After those, the gateways may close one connection in this time. */
const CLOSE_INTERVAL = 1000;

/** The state of an address whose latest response was a 503. */
interface Outage {
  /** A token bucket of closes, as the time at which it was empty. */
  emptyAt: number;
  hasKept: boolean;
}

/**
 * Returns a transport that asks the gateways to keep most connections while an HTTPS address only responds with 503.
 *
 * A gateway without a quorum closes connections, so that a load balancer can lead the client to another gateway. If all of them lack
 * the quorum, that only costs TLS handshakes, which can take most of a core. The kept connections fill the pool, so the other requests
 * open new ones, which let the balancer choose again.
 */
export function keepingAlive(transport: Transport): Transport {
  const outages = new Map<string, Outage>();

  return {
    ...transport,
    async send(url, request) {
      const origin = /^https:\/\/[^/]*/i.exec(url)?.[0];
      if (origin === undefined) {
        return transport.send(url, request);
      }
      const use = nextUse(outages.get(origin));
      const answer = await transport.send(url, use === "keep" ? withKeepAlive(request) : request, use === "new");
      if (answer.status === 503) {
        outages.getOrInsert(origin, { emptyAt: -Infinity, hasKept: false });
      } else if (outages.delete(origin) && use === "new") {
        transport.closeIdle?.(origin); // They lead to gateways without a quorum.
      }
      return answer;
    },
  };
}

/** Decides how the next request uses the connections, and counts it as a close unless it keeps its connection. */
function nextUse(outage: Outage | undefined): "any" | "keep" | "new" {
  if (outage === undefined) {
    return "any";
  }
  const now = performance.now();
  const emptyAt = Math.max(outage.emptyAt, now - FIRST_CLOSES * CLOSE_INTERVAL) + CLOSE_INTERVAL;
  if (now < emptyAt) {
    outage.hasKept = true;
    return "keep";
  }
  outage.emptyAt = emptyAt;
  return outage.hasKept ? "new" : "any";
}

function withKeepAlive(request: HttpRequest): HttpRequest {
  const { Prefer: others } = request.headers;
  const Prefer = others === undefined ? "keep-alive" : `${others}, keep-alive`;
  return { ...request, headers: { ...request.headers, Prefer } };
}

import { Lost } from "./errors.js";
import type { LeaseClient, Term } from "./lease-client.js";

/**
 * Extends a lease. While the answer is late, further requests go to the next gateways, and the first answer counts. Rejects if the
 * lease is lost, or if no request is left.
 */
export function extendWithHedges(
  client: LeaseClient,
  wait: number,
  signal: AbortSignal,
  onLate: () => void,
): Promise<Term> {
  const { gateways, ttl } = client;
  const requests = new Set<AbortController>();
  const hedgeAfter = Math.min(ttl / 12, 1000);
  let timer: NodeJS.Timeout | undefined;
  const end = () => {
    clearTimeout(timer);
    signal.removeEventListener("abort", end);
    requests.forEach((request) => request.abort());
  };
  signal.addEventListener("abort", end);
  return new Promise<Term>((resolve, reject) => {
    const send = (wait: number, lateAfter: number) => {
      const [request, isHedge] = [new AbortController(), requests.size > 0];
      // The time in the client's own queue says nothing about a gateway.
      const onTurn = (gateway: number) => {
        const due = performance.now() + wait;
        timer = setTimeout(() => {
          onLate();
          gateways.leaveLate(gateway, due);
          send(0, Math.max(hedgeAfter, ttl / 20));
        }, wait + lateAfter).unref();
      };
      requests.add(request);
      client
        .extend(wait, { signal: request.signal, isHedge, onTurn })
        .finally(() => requests.delete(request))
        .then(resolve, (error: unknown) => {
          if (error instanceof Lost || requests.size === 0) {
            reject(error instanceof Error ? error : new Error(String(error)));
          }
        });
    };
    send(wait, hedgeAfter);
  }).finally(end);
}

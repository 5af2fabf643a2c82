import { createHash } from "node:crypto";

import { acquire } from "./acquire.js";
import { Lost, Refused } from "./errors.js";
import { extendForTakeOver } from "./hand-over.js";
import { Lease } from "./lease.js";
import { LeaseClient } from "./lease-client.js";
import { warnIfNested } from "./nesting.js";
import { waitOf } from "./options.js";

const [SHORTEST_GUARD_TTL, LONGEST_GUARD_TTL] = [1000, 10_000];

/** Waits until no other taker of a lease works, and continues the lease. */
export async function takeOver(client: LeaseClient): Promise<Lease> {
  const { gateways, names, options } = client;
  warnIfNested(client);
  const deadline = performance.now() + waitOf(options);
  const guard = await acquire(guardOf(client), "taker").catch((error: unknown) => {
    if (error instanceof Refused) {
      return undefined; // as without the permission `acquire`, or without room for another lock
    }
    throw error;
  });
  try {
    const wait = Math.max(0, deadline - performance.now());
    const taker = new LeaseClient(gateways, names, { ...options, wait }, client.revealId());
    const term = await extendForTakeOver(taker);
    options.signal?.throwIfAborted();
    return new Lease(taker, term, guard);
  } catch (error) {
    if (error instanceof Lost || error instanceof Refused) {
      await guard?.release().catch(() => undefined);
    } else {
      void guard?.abandon();
    }
    throw error;
  }
}

/**
 * Describes the lock that keeps other takers of a lease out. After a crash, it expires before that lease.
 *
 * All clients derive the same key. The hash only has to hide the lease id.
 */
function guardOf(client: LeaseClient): LeaseClient {
  const [first] = client.names.map((name) => Buffer.from(name)).sort((one, other) => one.compare(other));
  const digest = createHash("sha1").update(client.revealId()).digest("hex").slice(0, 16);
  const ttl = Math.min(Math.max(client.ttl / 3, SHORTEST_GUARD_TTL), LONGEST_GUARD_TTL);
  const options = { ttl, wait: waitOf(client.options), signal: client.options.signal };
  return new LeaseClient(client.gateways, [`${String(first)}/taken-over/${digest}`], options);
}

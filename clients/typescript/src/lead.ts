import { setTimeout as sleep } from "node:timers/promises";

import { acquire } from "./acquire.js";
import { Lost } from "./errors.js";
import { hold } from "./hold.js";
import type { Lease } from "./lease.js";
import type { LeaseClient } from "./lease-client.js";
import type { Caller } from "./retries.js";

/** After a shorter turn the leader pauses before the next one, so that others get theirs. */
const SHORTEST_TURN = 1000;

/** Takes one turn after the other, until the work is done. Each turn needs a client of its own, because it is a new lease. */
export async function lead(
  newClient: () => LeaseClient,
  work: (lease: Lease) => unknown,
  signal: AbortSignal | undefined,
): Promise<void> {
  const isStopped = () => signal?.aborted ?? false;
  for (let caller: Caller = "candidate"; !isStopped(); caller = "former leader") {
    const client = newClient();
    client.gateways.hasLeader = true;
    const lease = await acquire(client, caller).catch((error: unknown) => {
      if (isStopped()) {
        return undefined;
      }
      throw error;
    });
    if (lease === undefined || isStopped()) {
      lease?.abandon();
      return;
    }
    lease.stopOn(lease.releaseRequested);
    if (signal !== undefined) {
      lease.stopOn(signal);
    }
    const began = performance.now();
    try {
      await hold(lease, work);
      if (!lease.signal.aborted) {
        return; // The work is done.
      }
    } catch (error) {
      // Work that is told to stop often ends with an error.
      if (!(lease.signal.aborted || (error instanceof Lost && !lease.isHandedOver))) {
        throw error;
      }
      client.gateways.log(`The turn of ${client.subject} has ended: ${String(error)}`);
    }
    const pause = Math.max(0, SHORTEST_TURN - (performance.now() - began));
    await sleep(pause, undefined, signal && { signal }).catch(() => undefined);
  }
}

import { setTimeout as sleep } from "node:timers/promises";

import { lostOf } from "./answer.js";
import { Lost, Refused } from "./errors.js";
import type { LeaseClient } from "./lease-client.js";
import { backOff } from "./time.js";

/** How long a release is tried. After that the lease expires by itself. */
const GIVE_UP = 5000;

/**
 * Releases a lease. Returns how the lock was lost, if the lease had ended before. Never rejects.
 *
 * With `ref: false` its pauses do not keep the process alive, for releases that no caller waits for.
 */
export async function release(
  client: LeaseClient,
  token: number | undefined,
  { ref = true } = {},
): Promise<Lost | undefined> {
  const { gateways, subject } = client;
  const giveUp = performance.now() + GIVE_UP;
  for (let attempt = 1; ; attempt++) {
    try {
      const { released, ended, reason } = await client.release(token, giveUp);
      // The first of several requests may have released the lock, and its answer was lost.
      const isOurs = released || ended === "released" || (ended !== "forced" && 1 < attempt);
      return isOurs ? undefined : lostOf(subject, "lease_expired", ended, reason);
    } catch (error) {
      if (error instanceof Lost) {
        return error;
      }
      const pause = attempt < gateways.count ? 0 : backOff(attempt);
      // A refused token may be replaced in a moment.
      const isFinal = error instanceof Refused && error.code !== "unauthorized";
      if (isFinal || giveUp < performance.now() + pause) {
        gateways.log(`${subject} was not released, and stays locked until its TTL ends: ${(error as Error).message}`);
        return undefined;
      }
      await sleep(pause, undefined, { ref });
    }
  }
}

import { setTimeout as sleep } from "node:timers/promises";

import { lostOf } from "./answer.js";
import { type Ended, Lost, Refused, isConnectionRefused } from "./errors.js";
import type { LeaseClient } from "./lease-client.js";
import { backOff } from "./time.js";

/** How long a release is tried. After that the lease expires by itself. */
const GIVE_UP = 5000;
/** How long a leader that is stopped waits for the release of a lease that it has not used. */
const BRIEF_WAIT = 1000;

/**
 * Releases a lease. Returns how the lock was lost, if the lease had ended before. Never rejects.
 *
 * Without a fencing token, this is the cleanup after a failed acquire, which was probably never granted.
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
  let mayHaveArrived = false;
  for (let attempt = 1; ; attempt++) {
    try {
      const { released, ended, reason } = await client.release(token, giveUp);
      client.hasEnded = true;
      const isOurs = released || isReleased(ended, attempt > 1);
      return isOurs ? undefined : lostOf(subject, "lease_expired", ended, reason);
    } catch (error) {
      if (error instanceof Lost) {
        client.hasEnded = true;
        return isReleased(error.ended, mayHaveArrived) ? undefined : error;
      }
      mayHaveArrived ||= !isConnectionRefused(error);
      const pause = attempt < gateways.count ? 0 : backOff(attempt);
      // A refused token may be replaced in a moment.
      const isFinal = error instanceof Refused && error.code !== "unauthorized";
      if (isFinal || giveUp < performance.now() + pause) {
        if (token !== undefined) {
          gateways.log(`${subject} was not released, and stays locked until its TTL ends: ${(error as Error).message}`);
        }
        return undefined;
      }
      await sleep(pause, undefined, { ref });
    }
  }
}

/** Waits for a release, but not for long. */
export async function awaitBriefly(released: Promise<unknown> | undefined): Promise<void> {
  const timer = new AbortController();
  await Promise.race([released, sleep(BRIEF_WAIT, undefined, { signal: timer.signal })]);
  timer.abort();
}

/** Returns whether a lease that is gone counts as released, because an earlier attempt may have ended it. */
function isReleased(ended: Ended | undefined, isRetry: boolean): boolean {
  return ended === "released" || (isRetry && ended !== "forced");
}

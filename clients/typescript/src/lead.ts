import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";

import { isAbortError } from "./abort.js";
import { acquire } from "./acquire.js";
import { Lost } from "./errors.js";
import { hold } from "./hold.js";
import type { Lease } from "./lease.js";
import type { LeaseClient } from "./lease-client.js";
import { awaitBriefly } from "./release.js";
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
      await awaitBriefly(lease?.abandon());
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
      if (lease.signal.aborted && !(await isStopOrLoss(error, lease))) {
        await warnOfFailure(client.subject, error);
      }
    }
    const pause = Math.max(0, SHORTEST_TURN - (performance.now() - began));
    await sleep(pause, undefined, signal && { signal }).catch(() => undefined);
  }
}

/** Returns whether an error only repeats why the work was told to stop. A timeout of its own does not, nor the loss of another lock. */
async function isStopOrLoss(error: unknown, lease: Lease): Promise<boolean> {
  const reason: unknown = lease.signal.reason;
  if (error instanceof Lost) {
    return lease.release().then(
      () => error === reason,
      () => true,
    );
  }
  // The work may pass the stop on with a controller of its own.
  const isStop = (cause: unknown): boolean =>
    cause === reason || (isAbortError(cause) && (cause.cause === undefined || isStop(cause.cause)));
  return isStop(error);
}

/** A rejection would fail clean shutdowns, because many libraries have errors of their own for a cancellation. */
async function warnOfFailure(subject: string, cause: unknown): Promise<void> {
  const warning = new Error(`The leader of ${subject} failed after it was told to stop: ${String(cause)}`, { cause });
  const details = { name: "RedlockdWarning", code: "REDLOCKD_WORK_FAILED", detail: inspect(cause) };
  process.emitWarning(Object.assign(warning, details));
  await nextTurn(); // Node.js prints it later, and the program may exit as soon as `lead` ends.
}

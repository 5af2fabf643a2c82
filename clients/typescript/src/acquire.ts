import { setMaxListeners } from "node:events";

import { abortable } from "./abort.js";
import { Unavailable } from "./errors.js";
import { Lease } from "./lease.js";
import type { LeaseClient, Term } from "./lease-client.js";
import { warnIfNested } from "./nesting.js";
import { queueOf } from "./queue.js";
import { awaitBriefly, release } from "./release.js";
import { type Caller, Retries } from "./retries.js";

/**
 * Waits for the lock.
 *
 * The signal can be aborted while the result is on its way, so pass the result to `unlessAborted`.
 */
export async function acquire(client: LeaseClient, caller: Caller = "call"): Promise<Lease> {
  const { signal } = client.options;
  signal?.throwIfAborted();
  if (signal !== undefined) {
    setMaxListeners(0, signal); // One signal may end thousands of requests.
  }
  client.acquireTarget(0); // An invalid request fails now, and not when its turn comes.
  warnIfNested(client);
  const queue = queueOf(client);
  const retries = new Retries(client, caller, queue);
  queue.join(client);
  try {
    for (;;) {
      const began = performance.now();
      try {
        if (retries.wait() > 0) {
          await queue.waitForFront(client, retries.left());
        }
        return new Lease(client, await queue.attempt(client, retries.wait() > 0, () => send(client, retries)));
      } catch (error) {
        signal?.throwIfAborted();
        const isOutage = error instanceof Unavailable && error.code !== "rate_limited";
        await queue.pause(client, retries.pauseAfter(error, performance.now() - began), isOutage);
      }
    }
  } catch (error) {
    // An aborted request may have been granted, or be granted in a moment.
    if (client.wasSent && (retries.mayBeHeld || signal?.aborted)) {
      const released = release(client, undefined, { ref: false });
      if (retries.leads && signal?.aborted) {
        await awaitBriefly(released); // A leader is stopped when its process is about to exit.
      }
    }
    signal?.throwIfAborted(); // This throws the reason that the caller gave.
    throw error;
  } finally {
    queue.leave(client);
  }
}

/** Returns the lease, or releases it and throws the reason of `signal`. Do not await anything between this and the work. */
export function unlessAborted(lease: Lease, signal: AbortSignal | undefined): Lease {
  if (signal?.aborted) {
    void lease.abandon();
    signal.throwIfAborted();
  }
  return lease;
}

/** Asks for the lock once. An abort ends that at once, even if the request is held up or a custom `fetch` ignores its signal. */
async function send(client: LeaseClient, retries: Retries): Promise<Term> {
  const { signal } = client.options;
  const granted = client.acquire(retries.startRequest(), retries.deadline, signal);
  try {
    return await abortable(granted, signal);
  } catch (error) {
    granted.then(({ token }) => release(client, token, { ref: false })).catch(() => undefined);
    throw error;
  }
}

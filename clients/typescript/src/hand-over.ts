// The requests that pass a lease from one process to another. None of them acquires or releases.
import { setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { abortable } from "./abort.js";
import { Lost, Refused, Unavailable } from "./errors.js";
import type { LeaseClient, Term } from "./lease-client.js";
import { Retries } from "./retries.js";

/** Returns a lease id without the white space around it, such as the newline of a file. */
export function parseLeaseId(text: unknown): string {
  if (typeof text !== "string" || !/^[\w-]{16,64}$/.test(text.trim())) {
    throw new Refused("a lease id is a string of 16 to 64 characters from A-Z, a-z, 0-9, - and _", "invalid_request");
  }
  return text.trim();
}

/** Extends a lease beside its renewals, with one retry for each gateway. */
export async function extendForHandOver(client: LeaseClient, signal: AbortSignal): Promise<Term> {
  for (let retries = client.gateways.count; ; retries--) {
    try {
      return await abortable(client.confirm(0, signal), signal);
    } catch (error) {
      if (retries === 0 || !(error instanceof Unavailable)) {
        throw error;
      }
    }
  }
}

/** Throws `Lost` if no new work may start under a lease that was just extended. */
export function checkTransferable({ subject }: LeaseClient, { request, stopAfter }: Term): void {
  if (request !== undefined || stopAfter <= 0) {
    throw new Lost(`${subject} is about to be lost: ${request ?? "its maxLifetime is over"}`, "lease_expired");
  }
}

/** Extends an existing lease, with the retries of an acquire. */
export async function extendForTakeOver(client: LeaseClient): Promise<Term> {
  const { signal } = client.options;
  if (signal !== undefined) {
    setMaxListeners(0, signal); // One signal may end thousands of requests.
  }
  const retries = new Retries(client, "call");
  for (;;) {
    const began = performance.now();
    try {
      return await abortable(confirm(client, retries.deadline), signal);
    } catch (error) {
      signal?.throwIfAborted();
      const pause = retries.pauseAfter(error, performance.now() - began);
      await sleep(pause, undefined, { signal }).catch(() => signal?.throwIfAborted());
    }
  }
}

async function confirm(client: LeaseClient, deadline: number): Promise<Term> {
  const { signal, limit } = client.options;
  const term = await client.confirm(deadline, signal);
  checkTransferable(client, term);
  if (limit !== undefined) {
    term.slot = await client.slotOf(term.token, deadline, signal); // The response to an extend has no slot.
    if (term.slot === undefined) {
      throw new Lost(`${client.subject} was lost: the semaphore does not show the lease`, "lease_expired");
    }
  }
  return client.unlessLate(term);
}

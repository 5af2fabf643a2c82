import { types } from "node:util";

import type { Lease } from "./lease.js";
import { runHolding } from "./nesting.js";

let hasWarnedAboutGenerator = false;

/** Calls `work` with the lease, and releases the lock after the work has ended. An error of the work counts more than a lost lock. */
export async function hold<T>(lease: Lease, work: (lease: Lease) => T): Promise<Awaited<T>> {
  // The work may wait for nothing but `lease.signal`, and that alone does not keep the process alive.
  const alive = setInterval(() => undefined, 2 ** 30);
  let result;
  try {
    result = await runHolding(lease, work);
  } catch (error) {
    await lease.release().catch(() => undefined);
    // A call that was given `lease.signal` rejects with an error of its own, and the loss is its cause.
    throw isCausedBy(error, lease.signal.reason) ? error.cause : error;
  } finally {
    clearInterval(alive);
  }
  warnIfGenerator(lease, result);
  await lease.release();
  return result;
}

/** Warns about the first generator that a callback returns. It is no error, because the generator may not need the lock. */
function warnIfGenerator(lease: Lease, result: unknown): void {
  if (!hasWarnedAboutGenerator && types.isGeneratorObject(result)) {
    hasWarnedAboutGenerator = true;
    process.emitWarning(
      `The callback of ${lease.name} has returned a generator, which runs without the lock. Call acquire inside the generator.`,
      { type: "RedlockdWarning", code: "REDLOCKD_RETURNED_GENERATOR" },
    );
  }
}

function isCausedBy(error: unknown, reason: unknown): error is { cause: Error } {
  // Under Jest, the errors of Node.js are no instances of the global `Error`.
  return reason instanceof Error && (error as { cause?: unknown } | null | undefined)?.cause === reason;
}

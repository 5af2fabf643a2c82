/**
 * A circuit breaker for acquires. Without it, each call retries by itself in an outage, and that fills the program's processor.
 *
 * The breaker is open while running calls for many locks have failed at every address. It then lets a few requests through as
 * probes, and delays the others. A delayed request fails only with a probe that was sent after it arrived, or by its own timeout,
 * so never because of an outage that was already over. Any result that shows a working gateway closes the breaker.
 */
import { RedlockdError, Unavailable } from "./errors.js";
import { Flag } from "./flag.js";
import { Ramp } from "./ramp.js";

/** With fewer, one bad key or a sequential program could open the breaker, although their retries cost little. */
const MIN_FAILING_LOCKS = 8;
/** A request that began sooner after a gateway has worked is no sign of an outage. */
const QUIET_TIME = 500;
export const PROBE_INTERVAL = 500;
/** With less time, a probe could mistake a slow gateway for a dead one. */
const SHORTEST_PROBE = 1400;
const OUTAGE_CODES = ["unreachable", "no_quorum", "indeterminate"];

/** One request for a lock. Times are in milliseconds, and moments are values of `performance.now()`. */
export interface Attempt {
  subject: string;
  ttl: number;
  /** How long the response may take. */
  timeout: number;
  /** The end of the caller's `wait`. */
  deadline: number;
  signal: AbortSignal | undefined;
  /** A single try has no time for a delay. A queued call has found the lock held, and has a queue position to keep. */
  kind: "single" | "waiting" | "queued";
  /** Whether the call has already failed at all other addresses. */
  hasTriedOthers: boolean;
}

interface Failure {
  subject: string;
  error: Unavailable;
}

/** What has happened since a gateway last worked. */
class Outage {
  /** The TTL of each lock that fails. There is at most one entry for each running call. */
  readonly failingLocks = new Map<string, number>();
  /** The first failure, or that of the latest probe. */
  #failure: Failure;
  #probedAt = -Infinity;
  #failedProbeAt = -Infinity;
  #newLockAt = -Infinity;
  #isOver = false;
  #changed = new Flag();

  constructor(failure: Failure) {
    this.#failure = failure;
  }

  /** Returns whether many locks with at least this TTL fail. Slow nodes fail only short TTLs. */
  affects(ttl = 0): boolean {
    let count = 0;
    for (const failing of this.failingLocks.values()) {
      if (failing >= ttl && ++count === MIN_FAILING_LOCKS) {
        return true;
      }
    }
    return false;
  }

  /** Delays an attempt until the outage is over, or returns its remaining timeout if it is the next probe. Throws `Unavailable`. */
  async delay({ subject, timeout, signal }: Attempt): Promise<number | undefined> {
    const arrived = performance.now();
    if (!this.failingLocks.has(subject)) {
      // A rare new lock is probed at once. It may be healthy, and the failing ones could take every turn.
      const isRare = arrived >= this.#newLockAt + PROBE_INTERVAL;
      this.#newLockAt = arrived;
      if (isRare) {
        this.#probedAt = arrived;
        return timeout;
      }
    }
    for (let now = arrived; !this.#isOver; now = performance.now()) {
      const left = arrived + timeout - now;
      if (arrived < this.#failedProbeAt || left <= 0) {
        throw errorFor(subject, this.#failure);
      }
      if (now >= this.#probedAt + PROBE_INTERVAL && left >= SHORTEST_PROBE) {
        this.#probedAt = now;
        return left;
      }
      await this.#changed.wait(Math.min(PROBE_INTERVAL, left), signal);
    }
    return undefined;
  }

  /** Sends a probe. If it fails, so do the attempts that were already delayed when it was sent. */
  async probe<T>({ subject, signal }: Attempt, send: () => Promise<T>): Promise<T> {
    const sentAt = performance.now();
    try {
      return await send();
    } catch (error) {
      if (isOutage(error) && !signal?.aborted) {
        this.#failure = { subject, error };
        this.#failedProbeAt = Math.max(this.#failedProbeAt, sentAt);
        this.#changed.set();
        this.#changed = new Flag();
      }
      throw error;
    }
  }

  end(): void {
    this.#isOver = true;
    this.#changed.set();
  }
}

/** The circuit breaker of one client. */
export class Breaker {
  #workedAt = -Infinity;
  #outage: Outage | undefined;
  #ramp: Ramp | undefined;

  get isOpen(): boolean {
    return this.#outage?.affects() ?? false;
  }

  /** Calls `send` with its timeout, now or after a delay, or throws `Unavailable` without calling it. */
  async run<T>(attempt: Attempt, send: (timeout: number) => Promise<T>): Promise<T> {
    const began = performance.now();
    try {
      const result = await (attempt.kind === "waiting" ? this.#admit(attempt, send) : send(attempt.timeout));
      this.#close();
      return result;
    } catch (error) {
      attempt.signal?.throwIfAborted(); // That says nothing about the gateway.
      if (isOutage(error)) {
        this.#count(attempt, error, began);
      } else if (error instanceof RedlockdError) {
        this.#close();
      }
      throw error;
    }
  }

  /** Stops counting a lock, because its call has ended. Another call for it counts again with its next failure. */
  leave(subject: string): void {
    this.#outage?.failingLocks.delete(subject);
  }

  async #admit<T>(attempt: Attempt, send: (timeout: number) => Promise<T>): Promise<T> {
    const outage = this.#outage;
    if (outage?.affects(attempt.ttl)) {
      const left = await outage.delay(attempt);
      if (left !== undefined) {
        return outage.probe(attempt, () => send(left));
      }
    }
    const task = () => send(attempt.timeout);
    return this.#ramp?.appliesTo(attempt.ttl) ? this.#ramp.run(task, attempt.deadline, attempt.signal) : task();
  }

  #count({ subject, ttl, kind, hasTriedOthers }: Attempt, error: Unavailable, began: number): void {
    // A proxy may cut the long polls of queued calls while the gateway is healthy.
    if (kind !== "queued" && hasTriedOthers && began >= this.#workedAt + QUIET_TIME) {
      this.#outage ??= new Outage({ subject, error });
      this.#outage.failingLocks.set(subject, ttl);
    }
  }

  #close(): void {
    if (this.#outage?.affects()) {
      this.#ramp = new Ramp([...this.#outage.failingLocks.values()].reduce((one, other) => Math.max(one, other)));
    }
    this.#outage?.end();
    this.#outage = undefined;
    this.#workedAt = performance.now();
  }
}

function isOutage(error: unknown): error is Unavailable {
  return error instanceof Unavailable && OUTAGE_CODES.includes(error.code);
}

/** Returns a copy of another call's error, with the name of this call's lock. */
function errorFor(subject: string, failure: Failure): Unavailable {
  const { message, code } = failure.error;
  const own = message.startsWith(`${failure.subject}: `) ? subject + message.slice(failure.subject.length) : message;
  return new Unavailable(own, code, failure.error);
}

import { setTimeout as sleep } from "node:timers/promises";

import { abortable } from "./abort.js";
import { allowsShortWaits, lockedBy } from "./answer.js";
import { Locked, Refused, Unavailable } from "./errors.js";
import type { Gateways } from "./gateways.js";
import type { LeaseClient, Term } from "./lease-client.js";

/** The longest delay that `setTimeout` accepts. */
const LONGEST_TIMER = 2 ** 31 - 1;
/** How long queued requests wait for the response to the first one. This can delay the end of their own `wait`. */
const SHARE_TIMEOUT = 250;

/** Why a queued request cannot have the lock now. */
type Obstacle = Locked | Unavailable | Refused;

/**
 * The local queue of one client's exclusive requests for one name. Only the first asks the gateway for the lock, so they are granted
 * in the order of the calls, and need one connection.
 *
 * A request leaves when it is granted, not when it is released. The next one then waits in the gateway, behind the callers on other
 * machines. So the gateway alone decides when the lock is free, and work that hangs after a lost lease blocks nobody.
 */
export class Queue {
  /** Whether the gateway has allowed short waits when it last refused a request of this queue. */
  allowsShortWaits = false;
  /** The requests in the order of their calls, each with the function that wakes it. */
  readonly #requests = new Map<LeaseClient, (() => void) | undefined>();
  /** The acquire of the first request, unless it waits in the gateway. */
  #inFlight: Promise<Term> | undefined;
  /** The running search for an obstacle. All queued requests share it. */
  #probe: Promise<Obstacle> | undefined;
  /** Ends the pauses that follow an outage. */
  readonly #paused = new Set<() => void>();
  readonly #onEmpty: () => void;

  constructor(onEmpty: () => void) {
    this.#onEmpty = onEmpty;
  }

  join(client: LeaseClient): void {
    this.#requests.set(client, undefined);
  }

  leave(client: LeaseClient): void {
    this.#requests.delete(client);
    if (this.#requests.size === 0) {
      this.#onEmpty();
    }
    this.#requests.values().next().value?.();
  }

  /** Waits until `client` is the first, for at most `time` milliseconds. Rejects if its signal is aborted. */
  async waitForFront(client: LeaseClient, time: number): Promise<void> {
    if (this.#isFirst(client)) {
      return;
    }
    const { promise: woken, resolve: wake }: PromiseWithResolvers<void> = Promise.withResolvers();
    this.#requests.set(client, wake);
    const timer = setTimeout(wake, Math.min(time, LONGEST_TIMER));
    try {
      await abortable(woken, client.options.signal);
    } finally {
      clearTimeout(timer);
    }
  }

  /** Pauses a request. After an outage, the pause ends as soon as a gateway answers another request of the queue. */
  async pause(client: LeaseClient, time: number, isOutage: boolean): Promise<void> {
    if (time === 0) {
      return; // `sleep` stays real under fake timers, so the wait would begin after the test has advanced its clock.
    }
    const early = new AbortController();
    const wake = () => early.abort();
    if (isOutage) {
      this.#paused.add(wake);
    }
    try {
      await abortable(sleep(time, undefined, { signal: early.signal }).catch(wake), client.options.signal);
    } finally {
      this.#paused.delete(wake);
      wake();
    }
  }

  /**
   * Calls `send` if `client` is the first. Otherwise throws what the gateway would respond: `Locked` with the holder, or
   * `Unavailable`. `waits` says whether `send` may wait in the gateway.
   */
  async attempt(client: LeaseClient, waits: boolean, send: () => Promise<Term>): Promise<Term> {
    if (!this.#isFirst(client)) {
      this.#probe ??= this.#findObstacle(client).finally(() => (this.#probe = undefined));
      const obstacle = await abortable(this.#probe, client.options.signal);
      const seemsFree = obstacle instanceof Locked && obstacle.holder === undefined;
      if (!(seemsFree && this.#isFirst(client))) {
        throw obstacle instanceof Locked ? lockedBy(client.subject, obstacle.holder, obstacle.code) : obstacle;
      }
    }
    const granted = send();
    this.#inFlight = waits ? undefined : granted;
    try {
      return await granted;
    } catch (error) {
      if (error instanceof Locked) {
        this.allowsShortWaits = allowsShortWaits(error);
      }
      throw error;
    } finally {
      this.#inFlight = undefined;
    }
  }

  #isFirst(client: LeaseClient): boolean {
    return this.#requests.keys().next().value === client;
  }

  /** Learns from the acquire of the first request if its response comes soon, and otherwise reads the lock. */
  async #findObstacle(client: LeaseClient, mayWake = true): Promise<Obstacle> {
    let timer;
    const late = new Promise<undefined>((resolve) => (timer = setTimeout(resolve, SHARE_TIMEOUT, undefined)));
    try {
      const term = await Promise.race([this.#inFlight, late]);
      if (term !== undefined) {
        return lockedBy(client.subject, term.holder);
      }
    } catch (error) {
      // Other errors, such as an abort or a wrong option, concern only the first request.
      if (error instanceof Locked || error instanceof Unavailable) {
        return error;
      }
    } finally {
      clearTimeout(timer);
    }
    const obstacle = await inspect(client);
    if (!(obstacle instanceof Locked) || obstacle.holder !== undefined || this.#paused.size === 0 || !mayWake) {
      return obstacle;
    }
    // The lock seems free, and only the pause of an earlier request is in the way.
    this.#paused.forEach((wake) => wake());
    await sleep(0);
    return this.#findObstacle(client, false);
  }
}

/** Reads who holds the lock. An acquire would tell that too, but might be granted ahead of its turn. */
async function inspect(client: LeaseClient): Promise<Obstacle> {
  try {
    return lockedBy(client.subject, await client.holder());
  } catch (error) {
    const isCommon = error instanceof Unavailable || (error instanceof Refused && error.code === "unauthorized");
    // An API token may have the permission to acquire a lock, but not to read it.
    return isCommon ? error : lockedBy(client.subject, undefined);
  }
}

/** The queues of each client. A name has a queue only while requests for it are pending. */
const queues = new WeakMap<Gateways, Map<string, Queue>>();

/** Returns the queue that `client` has to join. A request for a shared lock, a slot or several locks gets one of its own. */
export function queueOf({ gateways, names, subject, options }: LeaseClient): Queue {
  if (names.length > 1 || options.limit !== undefined || options.mode === "shared") {
    return new Queue(() => undefined);
  }
  const byName = queues.getOrInsertComputed(gateways, () => new Map());
  return byName.getOrInsertComputed(subject, () => new Queue(() => byName.delete(subject)));
}

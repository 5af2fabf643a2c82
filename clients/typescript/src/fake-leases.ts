import type { Ended } from "./errors.js";

/** What a request asks for. */
export interface Claim {
  id: string;
  collection: string;
  keys: readonly string[];
  isShared: boolean;
  /** The number of slots, for a semaphore. */
  limit: number | undefined;
  owner: string | null;
  metadata: Record<string, string>;
  ttl: number;
  maxLifetime: number;
}

export interface FakeLease extends Claim {
  slot: number | undefined;
  token: number;
  since: number;
  end: number;
  /** Why an operator asks for the lock. */
  request?: string;
}

export interface End {
  ended: Ended;
  reason?: string;
}

/** The leases of `FakeGateway`, with everyone who waits for a change. */
export class FakeLeases {
  readonly #leases = new Map<string, FakeLease>();
  readonly #ends = new Map<string, End>();
  readonly #timers = new Map<string, NodeJS.Timeout>();
  /** They look for what they want after each change, in the order in which they came. */
  readonly #waiters = new Set<() => void>();
  /** Like a real one, it does not fit in 32 bits. */
  #lastToken = 1_700_000_000_000_000;

  find(id: string): FakeLease | undefined {
    return this.#leases.get(id);
  }

  /** Returns how a lease has ended. */
  endOf(id: string): End | undefined {
    return this.#ends.get(id);
  }

  all(collection: string): FakeLease[] {
    return [...this.#leases.values()].filter((lease) => lease.collection === collection);
  }

  holders(collection: string, key: string): FakeLease[] {
    return this.all(collection).filter((lease) => lease.keys.includes(key));
  }

  /** Grants a lease, unless another one is in the way. The same id gets the same lease. */
  grant(claim: Claim): FakeLease | undefined {
    const others = claim.keys.flatMap((key) => this.holders(claim.collection, key)).filter(({ id }) => id !== claim.id);
    const isFree =
      claim.limit === undefined
        ? others.every((other) => claim.isShared && other.isShared)
        : others.length < claim.limit;
    if (!isFree) {
      return undefined;
    }
    const slots = Array.from({ length: claim.limit ?? 0 }, (_, index) => index + 1);
    const slot = slots.find((number) => others.every((other) => other.slot !== number));
    const now = Date.now();
    const lease = this.find(claim.id) ?? { ...claim, slot, token: ++this.#lastToken, since: now, end: now };
    this.#leases.set(claim.id, lease);
    this.extend(lease, claim.ttl);
    return lease;
  }

  extend(lease: FakeLease, ttl: number): void {
    const now = Date.now();
    lease.end = Math.max(lease.end, Math.min(now + ttl, lease.since + lease.maxLifetime));
    clearTimeout(this.#timers.get(lease.id));
    const timer = setTimeout(() => this.end(lease.id, { ended: "expired" }), lease.end - now);
    timer.unref();
    this.#timers.set(lease.id, timer);
  }

  /** Ends a lease, or the wait for it. Returns whether it was held. */
  end(id: string, end: End): boolean {
    const wasHeld = this.#leases.delete(id);
    clearTimeout(this.#timers.get(id));
    this.#timers.delete(id);
    this.#ends.getOrInsert(id, end);
    this.changed();
    return wasHeld;
  }

  changed(): void {
    for (const look of [...this.#waiters]) {
      look();
    }
  }

  /** Calls `attempt` now and after each change, until it returns something or the time is over. */
  until<T>(attempt: () => T | undefined, time: number, signal: AbortSignal | null | undefined): Promise<T | undefined> {
    if (time === 0) {
      return Promise.resolve(attempt()); // A timer would never fire in a test with fake timers.
    }
    return new Promise((resolve, reject) => {
      const end = () => {
        this.#waiters.delete(look);
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
      };
      const abort = () => {
        end();
        reject(signal?.reason as Error);
      };
      const finish = (result: T | undefined) => {
        end();
        resolve(result);
      };
      const look = () => {
        const result = attempt();
        if (result !== undefined) {
          finish(result);
        }
      };
      const timer = setTimeout(finish, time, undefined);
      this.#waiters.add(look);
      signal?.addEventListener("abort", abort);
      look();
    });
  }
}

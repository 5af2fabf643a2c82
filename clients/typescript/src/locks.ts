/// <reference lib="es2018" preserve="true" />
import { acquire, unlessAborted } from "./acquire.js";
import { Locked } from "./errors.js";
import { Gateways } from "./gateways.js";
import { parseLeaseId } from "./hand-over.js";
import { hold } from "./hold.js";
import { lead } from "./lead.js";
import type { Lease } from "./lease.js";
import { LeaseClient, targetOf } from "./lease-client.js";
import { type LockOptions, type TakeOverOptions, checkOptions } from "./options.js";
import { type Settings, checkSettings } from "./settings.js";
import {
  type LockBody,
  type LockState,
  type SemaphoreBody,
  type SlotsState,
  lockStateOf,
  slotsStateOf,
} from "./state.js";
import { takeOver } from "./take-over.js";

/** One name, or several names that are locked together: all or none. */
export type Names = string | readonly string[];

/** How long a gateway may take to answer a question about locks. */
const ANSWER_TIMEOUT = 5000;

/** Locks that are shared with other processes and machines, through redlockd gateways. */
export class Locks {
  readonly #gateways: Gateways;

  constructor(settings: Settings = {}) {
    checkSettings(settings);
    this.#gateways = new Gateways(settings);
  }

  /**
   * Waits for the lock, calls `work` while holding it, and returns its result. The signature is that of `navigator.locks.request`.
   *
   * Rejects with `Lost` if the lock was lost before the work had ended, and always after the work has ended.
   */
  request<T>(names: Names, work: (lease: Lease) => T): Promise<Awaited<T>>;
  request<T>(
    names: Names,
    options: LockOptions & { ifAvailable?: false | undefined },
    work: (lease: Lease) => T,
  ): Promise<Awaited<T>>;
  request<T>(names: Names, options: LockOptions, work: (lease: Lease | null) => T): Promise<Awaited<T>>;
  async request<T>(names: Names, ...rest: [work: unknown] | [LockOptions, work: unknown]): Promise<Awaited<T>> {
    const options = (rest.length === 1 ? undefined : rest[0]) ?? {};
    const work = rest.at(-1) as (lease: Lease | null) => T;
    let lease;
    try {
      lease = await this.acquire(names, options);
    } catch (error) {
      options.signal?.throwIfAborted();
      if (options.ifAvailable && error instanceof Locked) {
        return await work(null);
      }
      throw error;
    }
    return hold(unlessAborted(lease, options.signal), work);
  }

  /** Waits for the lock and returns it. For `await using`, or if the lock outlives a function. */
  async acquire(names: Names, options: LockOptions = {}): Promise<Lease> {
    return unlessAborted(await acquire(this.#client(names, options)), options.signal);
  }

  /**
   * Continues the lease with this id, from `Lease.handOver` or `redlockd lock --keep`. With `work` it is like `request`, and without
   * like `acquire`, but it extends the lease and never acquires a new one.
   *
   * Rejects with `Lost` if the lease has ended or is about to. A takeover that fails or is aborted releases nothing. A slot needs
   * `limit`, and the permission `inspect`.
   *
   * While another taker of the same id works, it waits for that one, and rejects with `Locked` when `wait` is over. Without the
   * permission `acquire`, takers do not exclude each other.
   */
  takeOver<T>(names: Names, leaseId: string, work: (lease: Lease) => T): Promise<Awaited<T>>;
  takeOver<T>(names: Names, leaseId: string, options: TakeOverOptions, work: (lease: Lease) => T): Promise<Awaited<T>>;
  takeOver(names: Names, leaseId: string, options?: TakeOverOptions): Promise<Lease>;
  async takeOver<T>(
    names: Names,
    leaseId: string,
    optionsOrWork: TakeOverOptions | ((lease: Lease) => T) = {},
    ...last: [work?: (lease: Lease) => T]
  ): Promise<T | Lease> {
    const [options, work] = typeof optionsOrWork === "function" ? [{}, optionsOrWork] : [optionsOrWork, last[0]];
    if (last.length > 0 && typeof work !== "function") {
      throw new TypeError(`work: pass a function, not ${typeof work}`);
    }
    const client = this.#client(names, { ...options, maxLifetime: undefined }, parseLeaseId(leaseId));
    const lease = await takeOver(client);
    return work === undefined ? lease : hold(lease, work);
  }

  /**
   * Calls `work` when this process becomes the leader, which is the holder of the lock. If the lock is lost, it waits for the next
   * turn. It ends when the work ends while it still leads, or after `options.signal` was aborted. While no gateway responds, it emits a
   * process warning and keeps trying. Before the first turn, it rejects after a refusal, or if the API token cannot be read or a
   * certificate is not trusted.
   *
   * `lease.signal` tells the work to stop: when the lock is lost, when an operator asks for it, and when `options.signal` is aborted.
   * An error of the work then causes a process warning, unless it is that stop or the loss itself.
   */
  lead(names: Names, work: (lease: Lease) => unknown): Promise<void>;
  lead(
    names: Names,
    options: Omit<LockOptions, "wait" | "ifAvailable">,
    work: (lease: Lease) => unknown,
  ): Promise<void>;
  async lead(
    names: Names,
    ...rest: [(lease: Lease) => unknown] | [LockOptions, (lease: Lease) => unknown]
  ): Promise<void> {
    const [options, work] = rest.length === 1 ? [{}, rest[0]] : rest;
    return lead(() => this.#client(names, options), work, options.signal);
  }

  /** Shows who holds a lock. That may change a moment later. */
  async get(name: string): Promise<LockState> {
    return lockStateOf((await this.#ask(targetOf("locks", [nameOf(name)]), name)) as LockBody);
  }

  /** Shows who holds the slots that `request` takes with a `limit`. */
  async getSlots(name: string): Promise<SlotsState> {
    return slotsStateOf((await this.#ask(targetOf("semaphores", [nameOf(name)]), name)) as SemaphoreBody);
  }

  /** Lists the held locks whose names begin with `prefix`. */
  async *list(prefix = ""): AsyncGenerator<LockState, void, undefined> {
    for await (const lock of this.#list("locks", prefix)) {
      yield lockStateOf(lock as LockBody);
    }
  }

  /** Lists the slots that are held, for names that begin with `prefix`. */
  async *listSlots(prefix = ""): AsyncGenerator<SlotsState, void, undefined> {
    for await (const slots of this.#list("semaphores", prefix)) {
      yield slotsStateOf(slots as SemaphoreBody);
    }
  }

  #client(names: Names, options: LockOptions, existingId?: string): LeaseClient {
    const list = Array.isArray(names) ? Array.from(names, nameOf) : [nameOf(names)];
    checkOptions(options);
    if (list.length === 0) {
      throw new TypeError("names: name at least one lock");
    }
    if (1 < list.length && options.limit !== undefined) {
      throw new TypeError("limit: only one name can have slots");
    }
    return new LeaseClient(this.#gateways, list, options, existingId);
  }

  async *#list(collection: "locks" | "semaphores", prefix: string): AsyncGenerator<unknown, void, undefined> {
    let cursor: string | null | undefined = "";
    do {
      const query = new URLSearchParams({ prefix, ...(cursor && { cursor }) });
      const page = (await this.#ask(targetOf(collection, [], query), `The list of ${prefix || "locks"}`)) as {
        locks?: unknown[];
        semaphores?: unknown[];
        next_cursor?: string | null;
      };
      yield* page[collection] ?? [];
      cursor = page.next_cursor;
    } while (cursor);
  }

  async #ask(target: string, subject: string): Promise<unknown> {
    return (await this.#gateways.askAny({ method: "GET", target, subject, within: ANSWER_TIMEOUT })).body;
  }
}

/** Checks a name that may come from JavaScript. A number counts as its digits, as in Web Locks. */
function nameOf(name: unknown): string {
  if (typeof name === "number" || typeof name === "bigint") {
    return String(name);
  }
  if (typeof name !== "string") {
    throw new TypeError(`name: the name of a lock must be a string, not ${name === null ? "null" : typeof name}`);
  }
  return name;
}

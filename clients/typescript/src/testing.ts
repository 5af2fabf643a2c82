import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";

import { type Claim, type End, type FakeLease, FakeLeases } from "./fake-leases.js";
import { type Notice, notify } from "./notices.js";
import type { Fetch } from "./settings.js";

/** The parts of a request to the fake gateway. */
interface Query extends Claim {
  wait: number;
  minHold: number;
  prefix: string;
  signal: AbortSignal | null | undefined;
}

/**
 * A gateway in memory, for tests of programs that use locks:
 *
 * ```ts
 * const gateway = new FakeGateway();
 * const locks = new Locks({ fetch: gateway.fetch });
 * ```
 *
 * The client on top of it is the real one, with its renewals and deadlines. The fake ignores `lockDelay` and `minHold`. It warns
 * about common mistakes that a gateway refuses, but its other limits need a test with a real one.
 */
export class FakeGateway {
  /** While this is true, every request fails as if there were no gateway. */
  isDown = false;
  readonly #leases = new FakeLeases();
  readonly #mistakes = new Set<string>();

  /** Pass this to `new Locks({ fetch })`. */
  readonly fetch: Fetch = async (address, options) => {
    options.signal?.throwIfAborted();
    if (this.isDown) {
      throw new TypeError("fetch failed", { cause: new Error("the fake gateway is down") });
    }
    const query = queryOf(new URL(address), options);
    switch (options.method) {
      case "POST":
        return this.#acquire(query);
      case "PUT":
        return this.#extend(query);
      case "DELETE":
        return this.#release(query);
      default:
        return this.#show(query);
    }
  };

  /** Lets another caller hold a lock, until `take` ends that. */
  hold(name: string, owner = "another caller"): void {
    const labels = { owner, metadata: {}, isShared: false, limit: undefined };
    const times = { ttl: 2 ** 31 - 1, maxLifetime: Infinity };
    this.#leases.grant({ id: randomUUID(), collection: "locks", keys: [name], ...labels, ...times });
  }

  /** Takes a lock or all its slots by force, as an operator does. The next `check` of its holders throws `Lost`. */
  take(name: string, reason = "taken by a test"): void {
    for (const lease of this.#holders(name)) {
      this.#leases.end(lease.id, { ended: "forced", reason });
      this.#tell(lease, { kind: "forced", reason });
    }
  }

  /** Asks the holders of a lock to release it, as an operator does before taking it. They know it when this returns. */
  askFor(name: string, reason = "wanted by a test"): void {
    for (const lease of this.#holders(name)) {
      lease.request = reason;
      this.#tell(lease, { kind: "requested", reason });
    }
    this.#leases.changed();
  }

  #tell({ id }: FakeLease, notice: Notice): void {
    if (!this.isDown) {
      notify(id, notice);
    }
  }

  #holders(name: string): FakeLease[] {
    return ["locks", "semaphores"].flatMap((collection) => this.#leases.holders(collection, name));
  }

  async #acquire(query: Query): Promise<Response> {
    const [{ id, collection, limit, wait, signal }, [key = ""]] = [query, query.keys];
    this.#warnAboutMistakes(query);
    const differing = this.#leases.holders(collection, key).find((other) => other.limit !== limit);
    if (differing !== undefined) {
      const fault = `limit=${String(limit)} was given, but the current holders use limit=${String(differing.limit)}.`;
      const advice = "Use the same limit. To change it, see docs/how-to/sharing.md#change-the-limit-of-a-semaphore.";
      return problem(409, "limit_differs", `${fault} ${advice}`);
    }
    const attempt = () => (this.#leases.endOf(id) ? gone(this.#leases.endOf(id)) : this.#grant(query));
    const answer = await this.#leases.until(attempt, wait, signal);
    const [holder] = query.keys.flatMap((name) => this.#leases.holders(collection, name));
    return answer ?? problem(423, "locked", "Another caller holds the lock.", { holder: holder && holderOf(holder) });
  }

  #warnAboutMistakes({ keys, ttl, minHold, maxLifetime }: Query): void {
    const mistakes = {
      "a ttl outside of 100 ms to max_ttl, which is 5 minutes by default": ttl < 100 || 300_000 < ttl,
      "a minHold above the ttl": ttl < minHold,
      "a maxLifetime below the ttl": maxLifetime < ttl,
      'a name with an empty part between slashes, "." or ".."': keys.some((key) => /(^|\/)\.{0,2}(\/|$)/.test(key)),
    };
    for (const [mistake, isMade] of Object.entries(mistakes)) {
      if (isMade && !this.#mistakes.has(mistake)) {
        this.#mistakes.add(mistake);
        process.emitWarning(`a real gateway refuses ${mistake}: ${keys.join(", ")}`, "RedlockdWarning");
      }
    }
  }

  #grant(query: Query): Response | undefined {
    const lease = this.#leases.grant(query);
    return lease && leaseAnswer(lease, Date.now());
  }

  async #extend({ id, collection, keys, ttl, wait, signal }: Query): Promise<Response> {
    const sent = Date.now();
    const lease = this.#leases.find(id);
    if (lease?.collection !== collection || !isDeepStrictEqual(new Set(lease.keys), new Set(keys))) {
      return gone(this.#leases.endOf(id));
    }
    this.#leases.extend(lease, ttl);
    const news = () => (this.#leases.find(id) === undefined || lease.request !== undefined ? true : undefined);
    await this.#leases.until(news, wait, signal);
    return this.#leases.find(id) === undefined ? gone(this.#leases.endOf(id)) : leaseAnswer(lease, sent);
  }

  #release({ id, keys }: Query): Response {
    const before = this.#leases.endOf(id);
    const released = this.#leases.end(id, { ended: "released" });
    return Response.json({ keys, released, ...before });
  }

  #show({ collection, keys, prefix }: Query): Response {
    const stateOf = (key: string) => {
      const leases = this.#leases.holders(collection, key);
      const holders = leases.map(holderOf);
      return collection === "locks"
        ? { key, state: holders.length === 0 ? "free" : "held", holders }
        : { key, limit: leases[0]?.limit ?? null, holders };
    };
    const [key] = keys;
    if (key !== undefined) {
      return Response.json(stateOf(key));
    }
    const held = new Set(this.#leases.all(collection).flatMap((lease) => lease.keys));
    const listed = [...held].filter((name) => name.startsWith(prefix)).sort();
    return Response.json({ [collection]: listed.map(stateOf), next_cursor: null });
  }
}

function queryOf(url: URL, { headers, signal }: RequestInit): Query {
  const path = url.pathname.replace(/^.*?(?=\/(locks|semaphores)(\/|$))/, ""); // The address of a gateway may have a path.
  const [, collection = "", ...segments] = path.split("/").map(decodeURIComponent);
  const options = url.searchParams;
  const time = (name: string) => (options.has(name) ? parseInt(options.get(name) ?? "") : undefined);
  const labels = [...options].filter(([name]) => name.startsWith("metadata["));
  return {
    id: new Headers(headers).get("Lease-Id") ?? "",
    collection,
    keys: segments.length === 0 ? options.getAll("key").sort() : [segments.join("/")],
    isShared: options.get("mode") === "shared",
    limit: options.has("limit") ? Number(options.get("limit")) : undefined,
    owner: options.get("owner"),
    metadata: Object.fromEntries(labels.map(([name, text]) => [name.slice("metadata[".length, -1), text])),
    ttl: time("ttl") ?? 30_000,
    maxLifetime: time("max_lifetime") ?? Infinity,
    wait: time("wait") ?? 0,
    minHold: time("min_hold") ?? 0,
    prefix: options.get("prefix") ?? "",
    signal,
  };
}

/** Times count from `sent`, as in a real answer. */
function leaseAnswer({ keys, slot, token, end, request }: FakeLease, sent: number): Response {
  const lasts = end - sent;
  return Response.json({
    ...(keys.length === 1 ? { key: keys[0] } : { keys }),
    slot,
    fencing_token: token,
    stop_after_ms: Math.floor(lasts * 0.99) - 2,
    renew_after_ms: Math.floor(lasts / 3),
    release_requested: request && { reason: request },
  });
}

function holderOf({ owner, metadata, token, slot, since, end }: FakeLease): object {
  const now = Date.now();
  return { slot, owner, metadata, fencing_token: token, held_for_ms: now - since, expires_in_ms: end - now };
}

function gone(end: End | undefined): Response {
  return problem(410, "lease_expired", "The lease has ended.", end);
}

function problem(status: number, code: string, detail: string, more?: object): Response {
  return Response.json({ status, code, detail, ...more }, { status });
}

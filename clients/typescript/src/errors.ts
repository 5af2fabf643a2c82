import type { Holder } from "./state.js";

/** Details of an error that only some errors have. */
export interface Details {
  cause?: unknown;
  /** How long the gateway asks to wait before the next request, in milliseconds. */
  retryAfter?: number | undefined;
  holder?: Holder | undefined;
  writerWaits?: boolean | undefined;
  ended?: Ended | undefined;
  reason?: string | undefined;
}

/** How a lease has ended: by its holder, by its TTL, or by an operator who took the lock. */
export type Ended = "released" | "expired" | "forced";

/** The base class of all errors of this package. */
export class RedlockdError extends Error {
  override name = "RedlockdError";
  /** A stable code, such as `locked` or `no_quorum`. If no gateway has answered, it is `unreachable`. */
  readonly code: string;

  constructor(message: string, code: string, details: Details = {}) {
    super(message, "cause" in details ? { cause: details.cause } : undefined);
    this.code = code;
  }
}

/** Another caller holds the lock. */
export class Locked extends RedlockdError {
  override name = "Locked";
  /** Who holds the lock, and for how long already. */
  readonly holder: Holder | undefined;
  /** Whether a reader was refused because a writer waits. The holder, another reader, is then not the cause. */
  readonly writerWaits: boolean;

  constructor(message: string, code: string, details: Details = {}) {
    super(message, code, details);
    this.holder = details.holder;
    this.writerWaits = details.writerWaits ?? false;
  }
}

/** The lease has ended before the work did. Another caller may have the lock. */
export class Lost extends RedlockdError {
  override name = "Lost";
  /** How the lease has ended, if the gateway knows. */
  readonly ended: Ended | undefined;
  /** Why an operator took the lock. */
  readonly reason: string | undefined;

  constructor(message: string, code: string, details: Details = {}) {
    super(message, code, details);
    this.ended = details.ended;
    this.reason = details.reason;
  }
}

/** No gateway can answer now. The same request may succeed later. */
export class Unavailable extends RedlockdError {
  override name = "Unavailable";
  readonly retryAfter: number | undefined;

  constructor(message: string, code: string, details: Details = {}) {
    super(message, code, details);
    this.retryAfter = details.retryAfter;
  }
}

/** A request that waited in the gateway was ended early, for example by the time limit of a proxy. */
export class Cut extends Unavailable {
  /** How long the request has lived, in milliseconds. */
  readonly after: number;

  constructor(failure: RedlockdError, after: number) {
    super(failure.message, failure.code, { cause: failure.cause });
    this.after = after;
  }
}

/** The request will never succeed, because an option or a permission is wrong. */
export class Refused extends RedlockdError {
  override name = "Refused";
}

// A program can have two copies of these classes, for example the ES module and the CommonJS build. `instanceof` accepts both.
for (const [name, kind] of Object.entries({ RedlockdError, Locked, Lost, Unavailable, Refused })) {
  const mark = Symbol.for(`redlockd.${name}`);
  Object.defineProperty(kind.prototype, mark, { value: true });
  Object.defineProperty(kind, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      const isSubclass = this !== kind;
      return isSubclass ? Function.prototype[Symbol.hasInstance].call(this, value) : mark in (Object(value) as object);
    },
  });
}

/** @internal */
export function isConnectionRefused(error: unknown): boolean {
  const { code, cause } = error as NodeJS.ErrnoException;
  return code === "ECONNREFUSED" || (Boolean(cause) && isConnectionRefused(cause));
}

import { type Ended, Locked, Lost, Refused, type RedlockdError, Unavailable } from "./errors.js";
import { type Holder, type HolderBody, holderOf } from "./state.js";

/** The parts of an HTTP answer that count. */
export interface Answer {
  status: number;
  retryAfter: string | null;
  text: string;
}

/** A problem document (RFC 9457) of the gateway. */
interface Problem {
  code: string;
  detail?: string;
  holder?: HolderBody | null;
  allows_short_waits?: boolean;
  writer_waits?: boolean;
  set_waits?: boolean;
  ended?: Ended;
  reason?: string;
}

/** These mean that the request is wrong, and not that the lease has ended. */
const WRONG_REQUESTS = ["lease_in_use", "limit_differs", "contended"];

/** The refusals with `allows_short_waits`. That is no property of the error, because callers have no use for it. */
const invitations = new WeakSet<Locked>();

/**
 * Returns the body of an answer with a 2xx status, or throws what the answer means. `subject` names the lock in errors.
 *
 * If the URL is right, a proxy's 404 is temporary: it has no route or no ready gateway.
 */
export function read(answer: Answer, subject: string, isUrlRight: boolean): unknown {
  const body = parse(answer.text);
  if (isUrlRight && answer.status === 404 && (body as Problem | null | undefined)?.code !== "not_found") {
    throw new Unavailable("The server answered 404, and is no redlockd gateway", "unreachable");
  }
  if (!isFromGateway(answer, body)) {
    throw strangerOf(answer);
  }
  if (!isSuccess(answer)) {
    throw failureOf(answer, body as Problem, subject);
  }
  return body;
}

/** Returns whether a response has the form of a gateway's, unlike the error page of a proxy. */
export function isFromGateway(answer: Answer, body = parse(answer.text)): boolean {
  const isFromProxy = answer.status === 502 || answer.status === 504;
  return !isFromProxy && typeof body === "object" && body !== null && (isSuccess(answer) || "code" in body);
}

/** Returns whether the gateway that has refused a request with this error allows short waits for its retry. */
export function allowsShortWaits(error: Locked): boolean {
  return invitations.has(error);
}

function isSuccess({ status }: Answer): boolean {
  return 200 <= status && status < 300;
}

function failureOf({ status, retryAfter }: Answer, problem: Problem, subject: string): RedlockdError {
  const { code, detail = code, ended, reason } = problem;
  const message = `${subject}: ${detail}`;
  if (status === 423) {
    const holder = problem.holder ? holderOf(problem.holder) : undefined;
    if (problem.set_waits === true) {
      return new Locked(`${subject} is reserved for a set of locks that waits`, code, { holder });
    }
    const locked =
      problem.writer_waits === true ? behindWriter(subject, holder, code) : lockedBy(subject, holder, code);
    if (problem.allows_short_waits === true) {
      invitations.add(locked);
    }
    return locked;
  }
  if ((status === 409 || status === 410) && !WRONG_REQUESTS.includes(code)) {
    return lostOf(subject, code, ended, reason);
  }
  if (status === 408 || status === 429 || status >= 500) {
    const seconds = retryAfter === null ? NaN : Number(retryAfter);
    return new Unavailable(message, code, { retryAfter: seconds >= 0 ? seconds * 1000 : undefined });
  }
  return new Refused(message, code);
}

/** Says that a lock is held, and by whom if that is known. */
export function lockedBy(subject: string, holder: Holder | undefined, code = "locked"): Locked {
  return new Locked(`${subject} is held by ${holder?.owner ?? "another caller"}`, code, { holder });
}

/** Says that a writer keeps a reader out, and which reader holds the lock if that is known. */
function behindWriter(subject: string, holder: Holder | undefined, code: string): Locked {
  const reader = holder === undefined ? "" : `, which ${holder.owner ?? "another caller"} holds as a reader`;
  return new Locked(`A writer waits for ${subject}${reader}`, code, { holder, writerWaits: true });
}

/** Says that a lease has ended, and why if that is known. */
export function lostOf(subject: string, code: string, ended?: Ended, reason?: string): Lost {
  const why = reason === undefined ? "" : `: ${reason}`;
  const message =
    ended === "forced"
      ? `${subject} was released by force${why}`
      : code === "not_holder"
        ? `${subject} was lost: another caller holds it`
        : `${subject} was lost: the lease has ended`;
  return new Lost(message, code, { ended, reason });
}

/** A proxy answers like this while its gateway is down. */
function strangerOf({ status }: Answer): RedlockdError {
  const message = `The server answered ${status}, and is no redlockd gateway`;
  const mayRecover = status < 300 || status === 408 || status === 429 || status >= 500;
  return mayRecover ? new Unavailable(message, "unreachable") : new Refused(message, "no_gateway");
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

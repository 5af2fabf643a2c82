/** What an operator has done to a lease. */
export interface Notice {
  kind: "forced" | "requested";
  reason: string;
}

type Listener = (notice: Notice) => void;

/** The holders that `FakeGateway` may have to tell, with their lease ids. A response would reach them too late for a test. */
const listeners = new Map<Listener, string>();

/** Calls `listener` with the notices for a lease, until `signal` is aborted. */
export function listen(id: string, listener: Listener, signal: AbortSignal): void {
  listeners.set(listener, id);
  signal.addEventListener("abort", () => listeners.delete(listener));
}

export function notify(id: string, notice: Notice): void {
  for (const [listener, held] of listeners) {
    if (held === id) {
      listener(notice);
    }
  }
}

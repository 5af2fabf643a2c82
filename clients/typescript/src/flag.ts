import { abortable } from "./abort.js";

/** An event that happens once. */
export class Flag {
  #isSet = false;
  readonly #listeners = new Set<() => void>();

  set(): void {
    this.#isSet = true;
    this.#listeners.forEach((wake) => wake());
  }

  /** Waits until the flag is set, or for `time` milliseconds. Rejects if `signal` is aborted meanwhile. */
  async wait(time: number, signal: AbortSignal | undefined): Promise<void> {
    if (this.#isSet || time <= 0) {
      return;
    }
    let wake!: () => void;
    const woken = new Promise<void>((resolve) => (wake = resolve));
    const timer = setTimeout(wake, Math.ceil(time) + 1); // Timers may fire a little early.
    this.#listeners.add(wake);
    try {
      await abortable(woken, signal);
    } finally {
      clearTimeout(timer);
      this.#listeners.delete(wake);
    }
  }
}

import { Flag } from "./flag.js";

const FIRST_LIMIT = 2;
const DOUBLING_TIME = 1000;
const DURATION = 4000;

/**
 * A slow start: limits the acquires in flight just after an outage.
 *
 * If all waiting calls started at once, each would open a connection, and their TLS handshakes would starve the renewals.
 */
export class Ramp {
  readonly #began = performance.now();
  readonly #longestTtl: number;
  /** One flag for each running or waiting task, oldest first. It is set when the task may run. */
  readonly #turns = new Set<Flag>();

  /** `longestTtl` is the longest TTL that has failed in the outage. */
  constructor(longestTtl: number) {
    this.#longestTtl = longestTtl;
  }

  appliesTo(ttl: number): boolean {
    return ttl <= this.#longestTtl && performance.now() < this.#began + DURATION;
  }

  /** Runs a task in its turn, but no later than at `deadline` or at the end of the ramp. */
  async run<T>(task: () => Promise<T>, deadline: number, signal: AbortSignal | undefined): Promise<T> {
    const turn = new Flag();
    this.#turns.add(turn);
    this.#wakeOldest();
    try {
      await turn.wait(Math.min(deadline, this.#began + DURATION) - performance.now(), signal);
      return await task();
    } finally {
      this.#turns.delete(turn);
      this.#wakeOldest();
    }
  }

  #wakeOldest(): void {
    const age = Math.min(performance.now() - this.#began, DURATION);
    const limit = Math.floor(FIRST_LIMIT * 2 ** (age / DOUBLING_TIME));
    const turns = this.#turns.values();
    for (let count = 0; count < limit; count++) {
      turns.next().value?.set();
    }
  }
}

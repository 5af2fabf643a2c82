/** Returns an error if a task should stop waiting for its turn. */
export type Objection = () => Error | undefined;

/** Lets only so many tasks run at the same time. The others wait for their turn. */
export class Turnstile {
  #free: number;
  readonly #waiting = new Set<{ resolve: () => void; reject: (error: Error) => void; objection: Objection }>();

  constructor(limit: number) {
    this.#free = limit;
  }

  async run<T>(task: () => Promise<T>, objection: Objection): Promise<T> {
    if (this.#free === 0) {
      await new Promise<void>((resolve, reject) => this.#waiting.add({ resolve, reject, objection }));
    } else {
      this.#free--;
    }
    try {
      return await task();
    } finally {
      const [next] = this.#waiting;
      if (next === undefined) {
        this.#free++;
      } else {
        this.#waiting.delete(next);
        next.resolve();
      }
    }
  }

  /** Rejects the waiting tasks that have an objection now. */
  dismiss(): void {
    for (const task of this.#waiting) {
      const error = task.objection();
      if (error !== undefined) {
        this.#waiting.delete(task);
        task.reject(error);
      }
    }
  }
}

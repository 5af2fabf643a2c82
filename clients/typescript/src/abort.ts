/** Settles as `promise` does, or rejects with the reason of `signal` as soon as that is aborted, also if it already is. */
export function abortable<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) {
    return promise;
  }
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason as Error);
    if (signal.aborted) {
      abort();
    }
    signal.addEventListener("abort", abort, { once: true });
    void promise.then(resolve, reject).finally(() => signal.removeEventListener("abort", abort));
  });
}

/** Goes by the name, because under Jest the errors of Node.js are no instances of the global `Error`. */
export function isAbortError(error: unknown): error is Error {
  return (error as Error | null | undefined)?.name === "AbortError";
}

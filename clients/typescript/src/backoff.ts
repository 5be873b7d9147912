// Delays between attempts.

/** Exponential backoff up to 5 s, with jitter so that callers do not all retry at once. */
export class Backoff {
  #maxDelay = 100;

  /** The next delay in milliseconds. */
  next(): number {
    const delay = this.#maxDelay * (0.5 + Math.random() / 2);
    this.#maxDelay = Math.min(this.#maxDelay * 2, 5_000);
    return delay;
  }
}

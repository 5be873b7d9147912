// Delays between attempts.

/** Exponential backoff up to 5 s, with jitter so that callers do not all retry at once. */
export class Backoff {
  #longest = 100;

  /** The next delay in milliseconds. */
  next(): number {
    const pause = this.#longest * (0.5 + Math.random() / 2);
    this.#longest = Math.min(this.#longest * 2, 5_000);
    return pause;
  }
}

// Waits that end when a signal aborts.

import { setTimeout } from "node:timers/promises";

/**
 * A controller that also aborts with any of its parents. Abort it when its work is done, which
 * removes its listeners from them.
 */
export function childController(...parents: (AbortSignal | undefined)[]): AbortController {
  const child = new AbortController();
  const abort = () => child.abort();
  for (const parent of parents) parent?.addEventListener("abort", abort);
  child.signal.addEventListener("abort", () => {
    for (const parent of parents) parent?.removeEventListener("abort", abort);
  });
  if (parents.some((parent) => parent?.aborted)) abort();
  return child;
}

/** Settles as `promise` does, but rejects as soon as the signal aborts. */
export function abortable<Value>(promise: Promise<Value>, signal: AbortSignal): Promise<Value> {
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason);
    signal.addEventListener("abort", abort);
    if (signal.aborted) abort();
    promise.then(resolve, reject).finally(() => signal.removeEventListener("abort", abort));
  });
}

/** Resolves after the delay, or as soon as the signal aborts. */
export function pause(milliseconds: number, signal: AbortSignal | undefined): Promise<void> {
  return setTimeout(milliseconds, undefined, { signal }).catch(() => {});
}

// Derives an operation's result from a return value or an HTTP status.

import { isPromise } from "node:util/types";

/** A result and its evidence. The detail never quotes a value or an error, which can hold secrets. */
export type Report = [result: "succeeded" | "failed" | "unknown", detail: string];

export function reportForValue(value: unknown): Report {
  if (isUnfinished(value)) return ["unknown", "the function returned work that may be unfinished"];
  return ["succeeded", "the function returned"];
}

/** Whether a value is an iterator, a stream or an array of promises, whose work can still fail. */
function isUnfinished(value: unknown): boolean {
  if (typeof value !== "object" || value === null) return false;
  if (Array.isArray(value)) return value.some(isPromise);
  return Symbol.asyncIterator in value || (Symbol.iterator in value && "next" in value);
}

/** Returns undefined if the operation has not ended. */
export function reportForStatus(status: number, isRpc: boolean): Report | undefined {
  const detail = `HTTP ${status}`;
  if (isRpc) return ["unknown", `${detail}, the RPC's result was not read`];

  // The handler has queued a job, which can report its own result.
  if (status === 202) return undefined;
  // 207 can list failures in its body. A call that timed out or was cancelled may have run.
  if ([207, 408, 499].includes(status)) return ["unknown", detail];

  if ((status >= 200 && status < 300) || status === 303) return ["succeeded", detail];
  return [status >= 400 && status < 500 ? "failed" : "unknown", detail];
}

/** The report for a response that broke off. Only a success needs the complete response. */
export function reportForIncomplete(
  response: { headersSent: boolean; statusCode: number },
  isRpc: boolean,
): Report | undefined {
  if (!response.headersSent) return ["unknown", "the handler did not respond"];
  return reportForShortBody(response.statusCode, isRpc);
}

/** The report for a response that has its status, but not all of its body. */
export function reportForShortBody(status: number, isRpc: boolean): Report | undefined {
  const report = reportForStatus(status, isRpc);
  return report?.[0] === "succeeded" ? ["unknown", `${report[1]}, the response did not complete`] : report;
}

/** The report for a handler that set another status after `sentStatus` had been sent. */
export function reportForLateStatus(sentStatus: number): Report {
  return ["unknown", `HTTP ${sentStatus}, the response did not complete`];
}

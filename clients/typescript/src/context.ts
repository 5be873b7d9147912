// The parameters of an operation in their canonical form (RFC 8785), which is hashed and which
// approvers see.

import { createHash } from "node:crypto";

const MAX_BYTES = 64 * 1024;
const MAX_DEPTH = 32;

/**
 * The canonical JSON of a context. Throws if JSON would change it, or if it is too long or too
 * deep.
 */
export function canonical(context: object): string {
  if (!isPlain(context)) throw new TypeError("must be a plain object");
  const text = write(context, 1);
  if (Buffer.byteLength(text) > MAX_BYTES) throw new TypeError("is larger than 64 KiB in canonical form");
  return text;
}

/** The hash that an approval is bound to. */
export function requestHash(workspaceId: string, action: string, context: object): string {
  return hashCanonical(workspaceId, action, canonical(context));
}

/** Like `requestHash`, for a result of `canonical`. */
export function hashCanonical(workspaceId: string, action: string, contextJson: string): string {
  return createHash("sha256").update([workspaceId, action, contextJson].join("\0")).digest("hex");
}

function write(value: unknown, level: number): string {
  if (value === null || typeof value === "boolean") return String(value);
  if (typeof value === "number") return writeNumber(value);
  if (typeof value === "string") return writeString(value);
  const isList = Array.isArray(value);
  if (!isList && !isPlain(value)) throw new TypeError(`contains ${kind(value)}, which is not JSON`);
  if (level > MAX_DEPTH) throw new TypeError(`is more than ${MAX_DEPTH} levels deep`);
  // Array.from also visits the holes of a list.
  if (isList) return `[${Array.from(value, (item) => write(item, level + 1)).join()}]`;
  const names = Object.keys(value).sort();
  return `{${names.map((name) => `${writeString(name)}:${write(value[name], level + 1)}`).join()}}`;
}

function isPlain(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype: object | null = Object.getPrototypeOf(value);
  if (prototype === null) return true;
  // Each realm has its own Object.prototype, and Jest runs tests in a separate realm.
  return (
    Object.getPrototypeOf(prototype) === null &&
    prototype.constructor?.prototype === prototype &&
    prototype.constructor.name === "Object"
  );
}

function kind(value: unknown): string {
  return typeof value === "object" ? `a ${value?.constructor.name}` : `a value of type ${typeof value}`;
}

function writeString(text: string): string {
  if (!text.isWellFormed()) throw new TypeError("contains an unpaired surrogate");
  return JSON.stringify(text);
}

function writeNumber(number: number): string {
  // NaN is not within the limits either.
  if (!(Math.abs(number) <= Number.MAX_SAFE_INTEGER)) {
    throw new TypeError(`contains ${number}; numbers must be within +/-(2^53 - 1), so send it as a string`);
  }
  return JSON.stringify(number);
}

// Binds an approval to the value of a secret without revealing it.

import { createHmac } from "node:crypto";

const LABEL = "approval-authority secret v1";
const MIN_KEY_BYTES = 32;

/** A secret, and the place that it is written to. */
export interface Secret {
  readonly namespace: string;
  readonly workspaceId: string;
  readonly name: string;
  readonly value: string | Uint8Array;
}

/**
 * Returns a digest that replaces a secret in a context: an HMAC-SHA-256 (RFC 2104) in hex.
 *
 * `key` must be random, the same on all your servers, and unknown to the authority and to agents.
 * Throws if it has fewer than 32 bytes, or if a string has no UTF-8 form.
 */
export function secretDigest(key: Uint8Array, { namespace, workspaceId, name, value }: Secret): string {
  if (key.length < MIN_KEY_BYTES) throw new TypeError(`the key must have at least ${MIN_KEY_BYTES} bytes`);
  const mac = createHmac("sha256", key);
  for (const part of [LABEL, namespace || "default", workspaceId, name, value]) {
    if (typeof part === "string" && !part.isWellFormed())
      throw new TypeError("the secret contains an unpaired surrogate");
    const length = Buffer.alloc(8);
    length.writeBigUInt64BE(BigInt(Buffer.byteLength(part)));
    mac.update(length).update(part);
  }
  return mac.digest("hex");
}

// Determines whether a handler wrote all of its body. Node doesn't check the Content-Length.

import type { ServerResponse } from "node:http";

const STATUSES_WITHOUT_BODY = [204, 304];

/**
 * Counts the bytes that are written to a response from now on. Returns a function that takes the
 * arguments of `end`, and says whether the body may then be incomplete.
 *
 * Call that function before `end`, in which a compression middleware can replace the length.
 */
export function watchBodyLength(response: ServerResponse): (endArguments: unknown[]) => boolean {
  const { write, writeHead } = response;
  let writtenBytes = 0;
  // `getHeader` doesn't always know the headers that were passed to `writeHead`.
  let lengthInHead: unknown;

  response.writeHead = function (this: ServerResponse, ...head: unknown[]) {
    lengthInHead ??= contentLengthIn(head.find((argument) => typeof argument === "object"));
    // With HTTP/2, Node ignores this call after a disconnect, which would leave the status at 200.
    if (!response.headersSent) response.statusCode = head[0] as number;
    return Reflect.apply(writeHead, this, head);
  } as typeof writeHead;
  response.write = function (this: ServerResponse, ...content: unknown[]) {
    writtenBytes += byteLengthOf(content);
    return Reflect.apply(write, this, content);
  } as typeof write;

  return (endArguments) => {
    if (response.req.method === "HEAD" || STATUSES_WITHOUT_BODY.includes(response.statusCode)) return false;

    const declaredBytes = lengthInHead ?? response.getHeader("content-length");
    const lastBytes = byteLengthOf(endArguments);
    if (declaredBytes !== undefined) return writtenBytes + lastBytes < Number(declaredBytes);

    // After a disconnect, frameworks and cleanup code call `end()` on a stream that they cancelled.
    return lastBytes === 0 && isDisconnected(response);
  };
}

export function isDisconnected(response: ServerResponse): boolean {
  // An HTTP/2 response has no `destroyed`.
  return Boolean(response.destroyed || response.req.socket?.destroyed);
}

/** `headers` is an object, a list of pairs, or a flat list of names and values. */
function contentLengthIn(headers: unknown): unknown {
  const list: unknown[] = Array.isArray(headers) ? headers : Object.entries(headers ?? {});
  const flat = Array.isArray(list[0]) ? list.flat() : list;
  const nameIndex = flat.findIndex((item, index) => index % 2 === 0 && String(item).toLowerCase() === "content-length");
  return nameIndex < 0 ? undefined : flat[nameIndex + 1];
}

/** The size of the chunk in the arguments of `write` or `end`. A callback can replace either argument. */
function byteLengthOf([chunk, encoding]: unknown[]): number {
  if (ArrayBuffer.isView(chunk)) return chunk.byteLength;
  if (typeof chunk !== "string") return 0;
  return Buffer.byteLength(chunk, typeof encoding === "string" && Buffer.isEncoding(encoding) ? encoding : "utf8");
}

// Compares what a handler writes with the Content-Length that it declares. Node doesn't check that.

import type { ServerResponse } from "node:http";

const STATUSES_WITHOUT_BODY = [204, 304];

/**
 * Counts the bytes that are written to a response from now on. Returns a function that takes the
 * arguments of `end`, and says whether the body is then shorter than its Content-Length.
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
    return Reflect.apply(writeHead, this, head);
  } as typeof writeHead;
  response.write = function (this: ServerResponse, ...content: unknown[]) {
    writtenBytes += byteLengthOf(content);
    return Reflect.apply(write, this, content);
  } as typeof write;

  return (endArguments) => {
    if (response.req.method === "HEAD" || STATUSES_WITHOUT_BODY.includes(response.statusCode)) return false;
    const declaredBytes = Number(lengthInHead ?? response.getHeader("content-length") ?? 0);
    return writtenBytes + byteLengthOf(endArguments) < declaredBytes;
  };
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

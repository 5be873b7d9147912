// The sources of a bearer token.

import { existsSync, readFileSync } from "node:fs";

/** A token, or a function that returns the current one. It is called for each attempt. */
export type Token = string | (() => string | Promise<string>);

export const TOKEN_OR_JWT = /\b(aa_[\w-]{43}|eyJ[\w-]+\.[\w-]+\.)/;

/** Reads a file for each call, so that a new token takes effect at once. */
export function fromFile(file: string): Token {
  // This comes before the read, whose error would quote the path.
  if (TOKEN_OR_JWT.test(file) && !existsSync(file)) {
    throw new TypeError("tokenFile looks like a token: pass a file's path, or new Gate(url, undefined, { token })");
  }
  const read = () => {
    const token = readFileSync(file, "utf8").trim();
    if (!isValid(token)) throw new TypeError(`${file} does not contain a token`);
    return token;
  };
  let last = read();
  return () => {
    try {
      last = read();
    } catch {
      // Use the last token while the file is being replaced.
    }
    return last;
  };
}

/** Throws unless it is a valid token or a function. */
export function checked(token: Token): Token {
  if (typeof token === "function" || isValid(token)) return token;
  throw new TypeError("token: must be a function, or a string of visible ASCII characters");
}

/** The credential. Rejects if the function fails, so that no call goes out under another identity. */
export async function credential(token: Token | undefined): Promise<Record<string, string>> {
  if (token === undefined) return {};
  const text = typeof token === "function" ? await token() : token;
  if (!isValid(text)) throw new TypeError("the token function did not return a token");
  return { authorization: `Bearer ${text}` };
}

function isValid(token: unknown): boolean {
  return typeof token === "string" && /^[!-~]+$/.test(token);
}

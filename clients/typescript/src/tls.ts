// The certificates of a gate, and their renewal.

import { createPrivateKey, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { type ConnectionOptions, createSecureContext } from "node:tls";

/**
 * The paths of PEM files. They are read for each new connection: to renew a certificate, replace
 * its files. While they are invalid or don't match, the last valid ones apply.
 */
export interface TlsFiles {
  /** The CA certificates that verify the servers. */
  readonly ca?: string;
  /** The client's certificate with its chain. */
  readonly cert?: string;
  /** The key of the client's certificate. */
  readonly key?: string;
}

/** Returns the options of the next connection. Throws if the files are invalid now. */
export function reloadingTls(options: ConnectionOptions, files: TlsFiles): () => ConnectionOptions {
  if ((files.cert === undefined) !== (files.key === undefined)) throw new TypeError("tlsFiles: set both cert and key");
  for (const [name, file] of Object.entries(files)) {
    // The error of a read would quote the private key.
    if (String(file).includes("-----BEGIN")) {
      throw new TypeError(`tlsFiles: ${name} must be the path of a file, not its contents`);
    }
  }
  let lastValid = load(options, files);
  return () => {
    try {
      lastValid = load(options, files);
    } catch (error) {
      // A renewal replaces the files one by one, so they may not match.
      process.emitWarning(`keeping the previous certificates: ${(error as Error).message}`);
    }
    return lastValid;
  };
}

function load(options: ConnectionOptions, files: TlsFiles): ConnectionOptions {
  const loaded = { ...options };
  if (files.ca !== undefined) loaded.ca = readCertificates(files.ca);
  if (files.cert !== undefined && files.key !== undefined) {
    const cert = readCertificates(files.cert);
    const key = readPem(files.key);
    if (!isPair(cert, key, options.passphrase)) {
      throw new TypeError(`${files.cert} and ${files.key}: not a matching pair in PEM`);
    }
    Object.assign(loaded, { cert, key });
  }
  return loaded;
}

/** Puts each section at the start of a line, because parsers skip any other. */
function readPem(file: string): Buffer {
  const pem = readFileSync(file, "utf8").replaceAll("\ufeff", "\n");
  return Buffer.from(pem.replaceAll("----------BEGIN", "-----\n-----BEGIN"));
}

function readCertificates(file: string): Buffer {
  const pem = readPem(file);
  try {
    // Node.js would accept any text as `ca`, and then trust nobody.
    new X509Certificate(pem);
  } catch (cause) {
    throw new TypeError(`${file}: expected certificates in PEM`, { cause });
  }
  return pem;
}

function isPair(cert: Buffer, key: Buffer, passphrase = ""): boolean {
  try {
    // This reads the whole chain, but accepts any key of another algorithm than the certificate's.
    createSecureContext({ cert, key, passphrase });
    return new X509Certificate(cert).checkPrivateKey(createPrivateKey({ key, passphrase }));
  } catch {
    return false;
  }
}

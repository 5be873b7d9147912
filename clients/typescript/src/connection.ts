// The HTTP/2 connection to one server, with all its sockets and timers.

import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  constants,
  type OutgoingHttpHeaders,
} from "node:http2";
import { connect as connectPlain, isIP, type Socket } from "node:net";
import { type ConnectionOptions, connect as connectSecure } from "node:tls";
import { Code, ConnectError } from "@connectrpc/connect";

/** Node.js would otherwise keep trying for minutes. */
const CONNECT_TIMEOUT_MS = 2_000;
/** A busy load balancer finishes TLS handshakes late, and each abandoned one adds to its work. */
const HANDSHAKE_TIMEOUT_MS = 10_000;
/** Idle connections are pinged too, so that the next call does not hit a dead one. */
const PING_INTERVAL_MS = 10_000;
const PING_TIMEOUT_MS = 5_000;
/** Frees the connections of a gate that was dropped without `close`. */
const IDLE_TIMEOUT_MS = 15 * 60_000;

/** This flow-control window holds a whole page of a list, so the server never waits a round trip for more. */
export const CALL_WINDOW_BYTES = 4 * 1024 * 1024;
/** Limits what an idle subscriber buffers. */
export const SUBSCRIPTION_WINDOW_BYTES = 64 * 1024;
const CONNECTION_WINDOW_BYTES = 16 * 1024 * 1024;

/**
 * Gives Connect's transport its streams, and reconnects when needed. It replaces Connect's own
 * manager, so that we can guarantee that no timer outlives its socket, and that an error reaches
 * only the calls that it affects.
 */
export class SessionManager {
  readonly #tls: () => ConnectionOptions;
  readonly #streamWindowBytes: number;
  /** The current session, and earlier ones that are finishing their calls after a GOAWAY. */
  #sessions: Session[] = [];
  #isClosed = false;

  constructor(
    readonly authority: string,
    tls: () => ConnectionOptions,
    streamWindowBytes: number,
  ) {
    this.#tls = tls;
    this.#streamWindowBytes = streamWindowBytes;
  }

  async request(method: string, path: string, headers: OutgoingHttpHeaders): Promise<ClientHttp2Stream> {
    if (this.#isClosed) throw new ConnectError("the connection is closed", Code.Canceled);
    let session = this.#sessions.at(-1);
    if (!session?.isUsable) {
      session = new Session(new URL(this.authority), this.#tls(), this.#streamWindowBytes);
      this.#sessions = [...this.#sessions.filter(({ isDestroyed }) => !isDestroyed), session];
    }
    return session.request({ ...headers, ":method": method, ":path": path });
  }

  notifyResponseByteRead(): void {
    // Pings are sent regardless of traffic.
  }

  /** Fails the calls in progress, and all later ones. */
  close(): void {
    this.#isClosed = true;
    for (const session of this.#sessions.splice(0)) session.destroy("the connection is closed");
  }
}

/** One socket. It keeps the process alive only while it connects or has a call. */
class Session {
  readonly #socket: Socket;
  readonly #http2: ClientHttp2Session;
  readonly #connected: Promise<unknown>;
  /** The connection timeout, the next ping, or the timeout of a ping. */
  #timer: NodeJS.Timeout | undefined;
  #streamCount = 0;
  #lastUsed = performance.now();

  constructor(url: URL, tls: ConnectionOptions, streamWindowBytes: number) {
    this.#socket = openSocket(url, tls);
    this.#http2 = connect(url, {
      createConnection: () => this.#socket,
      settings: { initialWindowSize: streamWindowBytes },
    });
    this.#http2.once("connect", () => {
      // Node.js emits the event even if the session was destroyed meanwhile, and this call would then throw.
      if (!this.#http2.destroyed) this.#http2.setLocalWindowSize(CONNECTION_WINDOW_BYTES);
    });
    this.#connected = new Promise((resolve, reject) => {
      this.#http2.once("connect", resolve);
      // These listeners stay, because an error without one is uncaught. Later errors also reach the
      // streams.
      this.#http2.on("error", reject);
      this.#socket.on("error", reject);
      this.#socket.once("close", () => reject(new ConnectError("cannot connect", Code.Unavailable)));
    });
    this.#schedule(CONNECT_TIMEOUT_MS, () => this.destroy("the connection timed out"));
    if (url.protocol === "https:") {
      this.#socket.once("connect", () =>
        this.#schedule(HANDSHAKE_TIMEOUT_MS, () => this.destroy("the TLS handshake timed out")),
      );
    }
    this.#http2.once("connect", () => this.#schedule(PING_INTERVAL_MS, () => this.#ping()));
    this.#socket.once("close", () => clearTimeout(this.#timer));
  }

  get isDestroyed(): boolean {
    return this.#socket.destroyed;
  }

  get isUsable(): boolean {
    return !this.isDestroyed && !this.#http2.closed && !this.#http2.destroyed;
  }

  async request(headers: OutgoingHttpHeaders): Promise<ClientHttp2Stream> {
    await this.#connected;
    const stream = this.#http2.request(headers);
    // The transport adds its own listener only after this promise has resolved.
    stream.on("error", () => {});
    this.#streamCount++;
    this.#socket.ref();
    stream.once("close", () => {
      this.#lastUsed = performance.now();
      if (--this.#streamCount === 0) this.#socket.unref();
    });
    return stream;
  }

  destroy(why: string): void {
    clearTimeout(this.#timer);
    const error = new ConnectError(why, Code.Unavailable);
    // The error is for our calls. Without this code, the server would see an internal error.
    this.#http2.destroy(error, constants.NGHTTP2_NO_ERROR);
    this.#socket.destroy(error);
  }

  #ping(): void {
    const isIdle = this.#streamCount === 0 && performance.now() - this.#lastUsed > IDLE_TIMEOUT_MS;
    if (isIdle || this.#http2.destroyed) {
      this.destroy("the connection is no longer used");
      return;
    }
    this.#schedule(PING_TIMEOUT_MS, () => this.destroy("the server did not answer a ping"));
    this.#http2.ping(() => this.#schedule(PING_INTERVAL_MS, () => this.#ping()));
  }

  #schedule(milliseconds: number, callback: () => void): void {
    clearTimeout(this.#timer);
    if (!this.isDestroyed) this.#timer = setTimeout(callback, milliseconds).unref();
  }
}

function openSocket({ protocol, hostname, port }: URL, tls: ConnectionOptions): Socket {
  const name = hostname.replace(/^\[|\]$/g, "");
  // Many systems try ::1 first for localhost, where another user of the machine could listen.
  const host = name === "localhost" ? "127.0.0.1" : name;
  if (protocol !== "https:") return connectPlain({ host, port: Number(port || 80) });
  const servername = isIP(name) ? "" : name;
  return connectSecure({ servername, ...tls, host, port: Number(port || 443), ALPNProtocols: ["h2"] });
}

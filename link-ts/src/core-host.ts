// Provides the core with I/O. The core makes all protocol decisions but has no sockets or clock of its own.
import type { CoreEvent, TokenNeed } from "./core.js";
import { isTrap, Link, websocketUrl } from "./core.js";
import { KalamError } from "./errors.js";
import { Socket } from "./socket.js";
import type { ReconnectOptions, SocketLike } from "./types.js";

/**
 * A constructor that is compatible with the standard `WebSocket`.
 *
 * @example
 * ```ts
 * const given: SocketConstructor = WebSocket as unknown as SocketConstructor;
 * createClient({ url: "http://localhost:8080", WebSocket: given });
 * ```
 */
export type SocketConstructor = new (url: string) => SocketLike;

/** The settings and callbacks that a connection passes to its host. */
export interface HostOptions {
  urls: string[];
  reconnect: ReconnectOptions;
  socket: SocketConstructor;
  /** A socket that was opened while the core was loading. */
  early: Socket | undefined;
  onEvent: (event: CoreEvent, json: string) => void;
  /** Returns a token, or throws. */
  getToken: (need: TokenNeed) => Promise<string | undefined>;
  /** Called when the core has crashed and can no longer be used. */
  onCrash: (error: KalamError) => void;
}

const ENCODER = new TextEncoder();
// One UTF-16 code unit takes at most three bytes in UTF-8.
const UTF8_BYTES_MAX = 3;
let encoded = new Uint8Array(2 ** 14);

/** Encodes `text` as UTF-8 into a shared buffer, which the next call overwrites. */
function encode(text: string): Uint8Array {
  if (encoded.length < text.length * UTF8_BYTES_MAX)
    encoded = new Uint8Array(text.length * UTF8_BYTES_MAX);
  return encoded.subarray(0, ENCODER.encodeInto(text, encoded).written);
}

// The longest delay that `setTimeout` supports.
export const TIMEOUT_MAX_MS = 2 ** 31 - 1;

/** The default upper bounds of the reconnect delays. */
export const DELAY_FIRST_MS = 500;
export const DELAY_MAX_MS = 30_000;
/** The attempt limit that means unlimited. */
export const UNLIMITED_ATTEMPTS = -1;

/** The adapter that gives the core sockets, a clock and a timer. It contains no protocol logic. */
export class Host {
  readonly #options: HostOptions;
  readonly #link: Link;
  readonly #events: string[] = [];
  #socket: Socket | undefined;
  #connection = 0;
  #timer: ReturnType<typeof setTimeout> | undefined;
  /** The time at which the timer fires. */
  #timerAt = 0;
  #isDraining = false;
  /** Whether the core has crashed or was freed. It must not be called after that. */
  #isStopped = false;

  constructor(options: HostOptions) {
    this.#options = options;
    this.#socket = options.early;
    const { delayFirstMs, delayMaxMs, attemptsMax } = options.reconnect;
    this.#link = new Link(
      options.urls.map(websocketUrl).join("\n"),
      Math.random(),
      delayFirstMs ?? DELAY_FIRST_MS,
      delayMaxMs ?? DELAY_MAX_MS,
      attemptsMax ?? UNLIMITED_ATTEMPTS,
      this,
    );
  }

  get isReady(): boolean {
    return !this.#isStopped && this.#link.ready;
  }

  /** The time for which the timer was last set. */
  get timerAt(): number {
    return this.#timerAt;
  }

  /** Returns the sequence number up to which a subscription has received all changes. */
  resumePoint(id: string): number | undefined {
    return this.#isStopped ? undefined : this.#link.resumePoint(id);
  }

  /** Frees the core's memory. Input that arrives later is dropped. */
  free(): void {
    this.#stop();
    this.#link.free();
  }

  /** Calls into the core, then dispatches the events that the call produced. */
  run(call: (link: Link) => void): void {
    if (this.#isStopped) return;
    try {
      call(this.#link);
    } catch (cause) {
      if (!isTrap(cause)) throw cause;
      this.#handleCrash(cause);
      return;
    }
    this.#drain();
  }

  // The core calls the following methods. It is not reentrant, so they must not call it synchronously.

  now(): number {
    return performance.now();
  }

  dial(connection: number, url: string): void {
    const current = this.#socket;
    const socket = current?.isFreeFor(url)
      ? current
      : new Socket(url, this.#options.socket);
    if (socket !== current) this.#closeSocket();
    this.#connection = connection;
    this.#socket = socket;
    socket.listen({
      opened: () => this.run((link) => link.opened(connection)),
      text: (text) => this.run((link) => link.frame(connection, encode(text))),
      closed: (code, reason) =>
        this.run((link) => link.closed(connection, code, reason)),
      failed: (message) =>
        this.run((link) => link.failed(connection, undefined, message)),
    });
  }

  send(connection: number, text: string): void {
    if (connection === this.#connection) this.#socket?.send(text);
  }

  close(connection: number, code: number, reason: string): void {
    if (connection === this.#connection) this.#closeSocket(code, reason);
  }

  ask(need: TokenNeed): void {
    const supplyToken = async () => {
      // Yield first: the core's call is still on the stack, and the `auth` function may use the client.
      await undefined;
      try {
        const token = await this.#options.getToken(need);
        this.run((link) =>
          token === undefined
            ? link.giveNone(false, "the client has no credentials")
            : link.giveToken(token),
        );
      } catch (error) {
        const isTemporary = error instanceof KalamError && error.retryable;
        const message = error instanceof Error ? error.message : String(error);
        this.run((link) => link.giveNone(isTemporary, message));
      }
    };
    void supplyToken();
  }

  event(json: string): void {
    this.#events.push(json);
  }

  wait(at: number, isAway: boolean): void {
    // The deadline moves with every frame, and resetting a timer costs more than handling a frame. An early timer is
    // harmless, because the core then requests the next one.
    if (this.#timer === undefined || at < this.#timerAt) this.#setTimer(at);
    // While disconnected, the timer only expires rows, which must not keep a Node process alive.
    if (isAway) this.#timer?.unref?.();
    else this.#timer?.ref?.();
  }

  #setTimer(at: number): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (at < 0) return;
    this.#timerAt = at;
    // Round up, because the core's clock counts whole milliseconds.
    const delay = Math.ceil(Math.max(0, at - this.now())) + 1;
    this.#timer = setTimeout(
      () => {
        this.#timer = undefined;
        this.run((link) => link.timer());
      },
      Math.min(delay, TIMEOUT_MAX_MS),
    );
  }

  #closeSocket(code?: number, reason?: string): void {
    this.#socket?.abandon(code, reason);
    this.#socket = undefined;
  }

  /** Dispatches queued events in order, including those that the handlers cause. */
  #drain(): void {
    if (this.#isDraining) return;
    this.#isDraining = true;
    try {
      for (let json = this.#events.shift(); json; json = this.#events.shift())
        this.#options.onEvent(JSON.parse(json), json);
    } finally {
      this.#isDraining = false;
    }
  }

  #stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    this.#closeSocket();
  }

  #handleCrash(cause: unknown): void {
    this.#stop();
    this.#options.onCrash(
      new KalamError({
        code: "INTERNAL_ERROR",
        message: "the client's core crashed",
        hint: "subscribe again, and report this bug",
        cause,
      }),
    );
  }
}

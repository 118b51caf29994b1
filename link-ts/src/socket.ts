import type { SocketConstructor } from "./core-host.js";
import type { SocketLike } from "./types.js";

/** The callbacks for the events of a socket. */
export interface SocketListener {
  opened: () => void;
  text: (text: string) => void;
  /** Called when a socket that was open has closed. */
  closed: (code: number, reason: string) => void;
  /** Called when the socket could not be opened. */
  failed: (message: string) => void;
}

/** The maximum age of an unclaimed socket. The server waits 3 s for credentials, and fetching them takes time too. */
const IDLE_MS_MAX = 1_000;

const ABNORMAL_CLOSURE = 1006;
const CLOSING = 2;

/** A WebSocket that can be opened before it has a listener. Earlier events are buffered and replayed. */
export class Socket {
  readonly #url: string;
  readonly #createdAt = performance.now();
  readonly #socket: SocketLike | undefined;
  readonly #buffered: ((listener: SocketListener) => void)[] = [];
  #listener: SocketListener | undefined;
  #isClaimed = false;
  #state: "opening" | "open" | "failed" | "closed" | "left" = "opening";

  constructor(url: string, type: SocketConstructor) {
    this.#url = url;
    try {
      this.#socket = new type(url);
    } catch (error) {
      // The URL is malformed, or the page is not allowed to open this socket.
      this.#fail(String(error));
      return;
    }
    this.#socket.onopen = () => {
      if (this.#state !== "opening") return;
      this.#state = "open";
      this.#emit((listener) => listener.opened());
    };
    this.#socket.onmessage = ({ data }) => {
      if (typeof data === "string")
        this.#emit((listener) => listener.text(data));
    };
    // `onclose` always follows. Browsers do not reveal the cause, such as an untrusted certificate.
    let cause: string | undefined;
    this.#socket.onerror = (event?: { message?: string }) => {
      cause = event?.message;
    };
    this.#socket.onclose = ({ code, reason }) => {
      if (this.#state === "open") this.#close(code, reason);
      else if (this.#state === "opening")
        this.#fail(cause || "could not open a socket");
    };
  }

  /** Returns whether this socket can be used for `url`: it is unclaimed and still has time to authenticate. */
  isFreeFor(url: string): boolean {
    const isOver = this.#state === "closed" || this.#state === "left";
    const idleMs = performance.now() - this.#createdAt;
    return (
      url === this.#url && !this.#isClaimed && !isOver && idleMs < IDLE_MS_MAX
    );
  }

  listen(listener: SocketListener): void {
    this.#isClaimed = true;
    // Defer the replay, because the core's `dial` call is still on the stack.
    queueMicrotask(() => {
      this.#listener = listener;
      for (const event of this.#buffered.splice(0)) this.#emit(event);
    });
  }

  /** Reports an exception as a lost connection. The core's call is on the stack, and would not survive it. */
  send(text: string): void {
    try {
      // Before its close event, a closing socket discards the text, and a browser logs an error.
      if ((this.#socket?.readyState ?? 0) >= CLOSING) return;
      this.#socket?.send(text);
    } catch (error) {
      queueMicrotask(() => {
        if (this.#state === "open")
          this.#close(ABNORMAL_CLOSURE, String(error));
        this.abandon();
      });
    }
  }

  /** Closes the socket and suppresses all further events. */
  abandon(code?: number, reason?: string): void {
    this.#state = "left";
    try {
      this.#socket?.close(code, reason);
    } catch {
      // The socket is being discarded anyway.
    }
  }

  #close(code: number, reason: string): void {
    this.#state = "closed";
    this.#emit((listener) => listener.closed(code, reason));
  }

  #fail(message: string): void {
    this.#state = "failed";
    this.#emit((listener) => listener.failed(message));
  }

  #emit(event: (listener: SocketListener) => void): void {
    if (this.#state === "left") return;
    if (this.#listener) event(this.#listener);
    else this.#buffered.push(event);
  }
}

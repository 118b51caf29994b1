// Runs in Hermes, which has no I/O. Provides React Native's globals by relaying requests to `support/hermes.ts`.
import "./encodings.js";

declare function print(text: string): void;

type Callback = (value: never) => void;

const callbacks = new Map<number, Callback>();
let lastId = 0;

const emit = (...message: unknown[]) => print(`\n@${JSON.stringify(message)}`);

/** Calls a service of the host, which may reply any number of times. */
function request(service: string, args: unknown[], callback: Callback): number {
  lastId += 1;
  callbacks.set(lastId, callback);
  emit(service, lastId, ...args);
  return lastId;
}

/** Calls a service that replies once. */
export function ask<T>(service: string, ...args: unknown[]): Promise<T> {
  return new Promise((resolve, reject) => {
    request(service, args, ({ value, error }: { value: T; error?: string }) =>
      error === undefined ? resolve(value) : reject(new TypeError(error)),
    );
  });
}

/** Makes functions available to the test. */
export function serve(
  actions: Record<string, (...args: never[]) => unknown>,
): void {
  const call = (id: number, name: string, args: never[]) => {
    Promise.resolve()
      .then(() => (actions[name] as (typeof actions)[string])(...args))
      .then(
        (value) => emit("returned", id, { value }),
        (error) => emit("returned", id, { error: `${error}\n${error?.stack}` }),
      );
  };
  Object.assign(globalThis, { call });
}

class Signal {
  aborted = false;
  reason: unknown;
  readonly listeners = new Set<() => void>();

  static timeout(ms: number): Signal {
    const controller = new Controller();
    setTimeout(() => controller.abort(new Error("timed out")), ms);
    return controller.signal;
  }
  addEventListener(_: string, listener: () => void): void {
    this.listeners.add(listener);
  }
  removeEventListener(_: string, listener: () => void): void {
    this.listeners.delete(listener);
  }
  throwIfAborted(): void {
    if (this.aborted) throw this.reason;
  }
}

class Controller {
  readonly signal = new Signal();

  abort(reason: unknown = new Error("aborted")): void {
    if (this.signal.aborted) return;
    Object.assign(this.signal, { aborted: true, reason });
    for (const listener of [...this.signal.listeners]) listener();
  }
}

class Socket {
  readonly #id: number;

  constructor(url: string) {
    const handlers = this as unknown as Record<string, (event: object) => void>;
    this.#id = request("socket", [url], (event: { type: string }) =>
      handlers[`on${event.type}`]?.(event),
    );
  }
  send(text: string): void {
    emit("send", this.#id, text);
  }
  close(): void {
    emit("close", this.#id);
  }
}

const fetch = (url: string, { signal, ...init }: RequestInit) =>
  new Promise((resolve, reject) => {
    signal?.addEventListener("abort", () => reject(signal.reason));
    ask<{ status: number; body: string }>("fetch", url, init).then(
      ({ status, body }) => resolve({ status, text: async () => body }),
      reject,
    );
  });

const fail = (error: unknown) =>
  emit("failed", 0, `${error}\n${(error as Error)?.stack}`);
const clear = (id: number) => callbacks.delete(id);

Object.assign(globalThis, {
  global: globalThis,
  reply: (id: number, value: never) => callbacks.get(id)?.(value),
  setTimeout: (callback: Callback, ms = 0) =>
    request("timeout", [ms], callback),
  setInterval: (callback: Callback, ms = 0) =>
    request("interval", [ms], callback),
  clearTimeout: clear,
  clearInterval: clear,
  queueMicrotask: (callback: () => void) =>
    void Promise.resolve().then(callback).catch(fail),
  performance: { now: Date.now },
  console: { error: fail, warn: fail },
  navigator: { product: "ReactNative" },
  AbortController: Controller,
  AbortSignal: Signal,
  WebSocket: Socket,
  fetch,
});

// Expo adds the symbol, and newer versions of Hermes have the methods.
Object.assign(Symbol, { asyncIterator: Symbol.for("Symbol.asyncIterator") });
Object.assign(Promise, {
  allSettled: (promises: unknown[]) =>
    Promise.all(
      promises.map((promise) =>
        Promise.resolve(promise).then(
          (value) => ({ status: "fulfilled", value }),
          (reason) => ({ status: "rejected", reason }),
        ),
      ),
    ),
});
Object.defineProperty(Array.prototype, "at", {
  value(this: unknown[], index: number) {
    return this[index < 0 ? this.length + index : index];
  },
});

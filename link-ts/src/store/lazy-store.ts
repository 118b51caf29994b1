// The store contract, and a store whose source runs only while it has subscribers.
import { guarded } from "../errors.js";

/**
 * A state that changes over time. It is a valid Svelte store, and its functions need no `this`.
 *
 * @example
 * ```ts
 * const log = (store: Store<LiveQueryState<Message>>) => store.subscribe(({ status }) => console.log(status));
 * ```
 */
export interface Store<S> {
  /** Returns the current state, which is the same object until it changes. It starts no query. */
  get: () => S;
  /** Calls `listener` immediately, and after each change. Returns a function that removes the listener. */
  subscribe: (listener: (state: S) => void) => () => void;
}

/** A store with the state for server rendering and hydration, which must not depend on other subscribers. */
export interface HydratedStore<S> extends Store<S> {
  getInitial: () => S;
}

/** A store that tells its owner whether it has subscribers. */
export class LazyStore<S> implements Store<S> {
  readonly #listeners = new Set<() => void>();
  readonly #setWatched: (isWatched: boolean) => void;
  #state: S;

  /**
   * `setWatched` is called in a microtask, and can receive the same value twice. The delay keeps a query open when one
   * component replaces another. It also keeps a query closed during Svelte's server rendering, which subscribes briefly.
   */
  constructor(state: S, setWatched: (isWatched: boolean) => void) {
    this.#state = state;
    this.#setWatched = setWatched;
  }

  readonly get = (): S => this.#state;

  readonly subscribe = (listener: (state: S) => void): (() => void) => {
    const notify = () => guarded(() => listener(this.#state));
    const report = () =>
      queueMicrotask(() => this.#setWatched(this.#listeners.size > 0));
    if (this.#listeners.add(notify).size === 1) report();
    notify();
    return () => {
      if (this.#listeners.delete(notify) && this.#listeners.size === 0)
        report();
    };
  };

  set(state: S): void {
    this.#state = state;
    for (const notify of [...this.#listeners])
      if (this.#listeners.has(notify)) notify();
  }
}

/** Returns a store that never changes. */
export function constantStore<S>(state: S): HydratedStore<S> {
  const { get, subscribe } = new LazyStore(state, () => {});
  return { get, subscribe, getInitial: get };
}

/** Logs why a query has failed, because a component that reads only the rows would hide that. */
export function logFailure(subject: string, error: unknown): void {
  console.error(`kalam-link: a live query has failed: ${subject}`, error);
}

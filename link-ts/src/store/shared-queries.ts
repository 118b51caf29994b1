// Shares one live query among the stores of a client that have equal SQL and parameters.
import type {
  KalamClient,
  KalamError,
  LiveOptions,
  LiveQuery,
} from "kalam-link";
import { userChangesOf } from "../user-changes.js";
import { LazyStore, logFailure, type Store } from "./lazy-store.js";
import type { LiveQueryState } from "./query-store.js";

/** The arguments of a live query. `params` is a copy, so the caller cannot change it later, and `text` is its JSON. */
export interface QuerySpec<T> {
  client: KalamClient;
  sql: string;
  params: readonly unknown[];
  text: string | undefined;
  options: Pick<LiveOptions<T>, "optimistic" | "persist">;
}

interface SharedQuery<T> {
  store: Store<LiveQueryState<T>>;
  /** Returns whether a new subscriber can use the query, which it cannot if the query was closed or has failed for good. */
  isUsable(): boolean;
}

type QueriesByKey<T> = Map<unknown, SharedQuery<T>>;

export const LOADING: LiveQueryState<never> = {
  rows: [],
  status: "loading",
  error: undefined,
  isSkipped: false,
};

const SHARED = Symbol.for("kalam-link.queries");

/** Returns the store of an equal query that is running. */
export function findQuery<T>(
  spec: QuerySpec<T>,
): Store<LiveQueryState<T>> | undefined {
  const shared = queriesOf<T>(spec.client).get(keyOf(spec));
  return shared?.isUsable() ? shared.store : undefined;
}

/** Returns the store of an equal or a new query. The caller must subscribe, because the last subscriber removes it. */
export function joinQuery<T>(spec: QuerySpec<T>): Store<LiveQueryState<T>> {
  const store = findQuery(spec) ?? addQuery(spec);
  // The connection has failed. A new query makes a client that has given up try again, so a new subscriber must too.
  if (store.get().error) spec.client.live(spec.sql).close();
  return store;
}

function addQuery<T>(spec: QuerySpec<T>): Store<LiveQueryState<T>> {
  const { client, sql, params, options } = spec;
  const [queries, key] = [queriesOf<T>(client), keyOf(spec)];
  let query: LiveQuery<T> | undefined;
  const fail = (error: KalamError) =>
    store.set({ ...LOADING, status: "failed", error });
  const owned = { ...options, onClosed: fail };
  const open = () => {
    try {
      query = client.live<T>(sql, params, owned);
    } catch (error) {
      logFailure(sql, error);
      fail(error as KalamError);
    }
    query?.onRows((rows, status) => {
      const error = query?.error;
      if (error && error !== store.get().error) logFailure(sql, error);
      store.set({ rows, status, error, isSkipped: false });
    });
  };
  const reopen = () => {
    query?.close();
    query = undefined;
    store.set(LOADING);
    open();
  };
  let stopReopening: (() => void) | undefined;
  const store = new LazyStore<LiveQueryState<T>>(LOADING, (isWatched) => {
    if (!isWatched) {
      stopReopening?.();
      query?.close();
      if (queries.get(key)?.store === store) queries.delete(key);
    } else if (!stopReopening) {
      stopReopening = userChangesOf(client).subscribe(reopen);
      open();
    }
  });
  // A query that has failed with the connection stays registered, and resumes with it.
  const isUsable = () =>
    store.get().error
      ? client.getSubscriptions().some(({ id }) => id === query?.id)
      : !query?.isClosed;
  queries.set(key, { store, isUsable });
  return store;
}

/** Returns the key that equal queries have in common. A function cannot be compared, so its query equals only itself. */
function keyOf<T>(spec: QuerySpec<T>): unknown {
  const { optimistic, persist = true } = spec.options;
  return optimistic?.map
    ? spec
    : JSON.stringify([spec.sql, spec.text, persist, optimistic?.table]);
}

/** Returns the queries of a client. Each entry point has its own copy of this module, and they must share one map. */
function queriesOf<T>(client: KalamClient): QueriesByKey<T> {
  const scope = globalThis as {
    [SHARED]?: WeakMap<KalamClient, QueriesByKey<T>>;
  };
  scope[SHARED] ??= new WeakMap();
  const queries = scope[SHARED].get(client) ?? new Map();
  scope[SHARED].set(client, queries);
  return queries;
}

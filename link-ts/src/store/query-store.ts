// One caller's store for a shared live query. It adds the rows that this caller shows while the query loads.
import type {
  KalamClient,
  KalamError,
  LiveOptions,
  LiveStatus,
} from "kalam-link";
import { userChangesOf } from "../user-changes.js";
import { toCells, toParams, withJsonCasts } from "../values.js";
import { constantStore, type HydratedStore, type Store } from "./lazy-store.js";
import { findQuery, joinQuery, LOADING } from "./shared-queries.js";

/**
 * The state of `liveStore` and `useLiveQuery`.
 *
 * @example
 * ```ts
 * const count = ({ rows, status }: LiveQueryState<Message>) => `${rows.length} (${status})`;
 * ```
 */
export interface LiveQueryState<T> {
  /** The rows. Equal queries share the array and its rows, so copy them before you modify them. */
  rows: readonly T[];
  status: LiveStatus;
  error: KalamError | undefined;
  /** Whether `null` has skipped the query. There are then no rows, and the status stays `loading`. */
  isSkipped?: boolean;
}

/**
 * Options for `liveStore`. A query with an `optimistic.map` function has its own subscription.
 *
 * @example
 * ```ts
 * const fromServer = (initialRows: Message[]): LiveStoreOptions<Message> => ({ initialRows });
 * ```
 */
export interface LiveStoreOptions<T>
  extends Pick<LiveOptions<T>, "optimistic" | "persist"> {
  /** The rows to return during server rendering and hydration, and until the initial snapshot is complete. */
  initialRows?: readonly T[];
}

/**
 * Options for `useLiveQuery`. `optimistic` and `persist` are read when the query or its parameters change.
 *
 * @example
 * ```ts
 * const fromServer = (initialRows: Message[]): LiveQueryOptions<Message> => ({ initialRows });
 * ```
 */
export interface LiveQueryOptions<T> extends LiveStoreOptions<T> {
  /**
   * Whether to keep the previous rows while a changed query loads. Defaults to false, because offline, they would stay
   * under the new parameters. Rows from a different client are never kept.
   */
  keepPrevious?: boolean;
}

interface QueryStoreOptions<T> extends LiveStoreOptions<T> {
  /** Whether the rows outlive the last subscriber, as `catching_up`, until the user changes. */
  keepsRows?: boolean;
}

const SKIPPED: LiveQueryState<never> = { ...LOADING, isSkipped: true };

export function queryStore<T>(
  client: KalamClient,
  sql: string | null,
  params: readonly unknown[],
  { initialRows, keepsRows, ...options }: QueryStoreOptions<T>,
): HydratedStore<LiveQueryState<T>> {
  if (sql === null) return constantStore(SKIPPED);
  const cells = toCells(params, sql);
  const spec = {
    client,
    sql: withJsonCasts(sql, params),
    params: cells,
    text: toParams(cells),
    options,
  };
  const initial = initialRows && { ...LOADING, rows: initialRows };
  const users = userChangesOf(client);
  // The state to show while the query loads, and the user who may see it.
  let placeholder: LiveQueryState<T> | undefined = initial;
  let user = users.count();
  let shared: Store<LiveQueryState<T>> | undefined;
  const subscribers = new Set<object>();

  const get = () => {
    if (user !== users.count())
      [placeholder, user] = [undefined, users.count()];
    const state = (shared ?? findQuery(spec))?.get() ?? LOADING;
    return state.status === "loading" ? (placeholder ?? state) : state;
  };
  const leave = () => {
    const state = get();
    shared = undefined;
    if (keepsRows && state.status !== "loading" && !state.error)
      placeholder = { ...state, status: "catching_up" };
  };
  const subscribe = (listener: (state: LiveQueryState<T>) => void) => {
    shared ??= joinQuery(spec);
    // Registered first, because the listener is called immediately and may subscribe and unsubscribe too.
    const subscriber = {};
    subscribers.add(subscriber);
    const end = shared.subscribe(({ status }) => {
      if (status !== "loading") placeholder = undefined;
      listener(get());
    });
    return () => {
      end();
      if (subscribers.delete(subscriber) && subscribers.size === 0) leave();
    };
  };
  return { get, subscribe, getInitial: () => initial ?? LOADING };
}

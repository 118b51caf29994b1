// The `kalam-link/store` entry point: live queries and lists as stores, which need no UI framework.
import type {
  CheckedSql,
  KalamClient,
  Row,
  RowOf,
  SqlArguments,
  TableRow,
} from "kalam-link";
import type { Store } from "./store/lazy-store.js";
import {
  type LiveListOptions,
  type LiveListPages,
  type LiveListState,
  listStore,
} from "./store/live-list.js";
import {
  type LiveQueryState,
  type LiveStoreOptions,
  queryStore,
} from "./store/query-store.js";

export type {
  LiveListOptions,
  LiveListPages,
  LiveListState,
  LiveQueryState,
  LiveStoreOptions,
  Store,
};

/**
 * Returns a store with the rows of a live query. The query runs while the store has a subscriber. A client's stores and
 * hooks share one subscription if their SQL and parameters are equal. `null` as `sql` skips the query.
 *
 * @example
 * ```ts
 * const messages = liveStore<Message>(client, "SELECT * FROM chat.messages WHERE room = $1", [room]);
 * const unsubscribe = messages.subscribe(({ rows }) => render(rows));
 * ```
 */
export function liveStore<T = Row, S extends string = string>(
  client: KalamClient,
  sql: CheckedSql<S> | null,
  ...[params = [], options = {}]: SqlArguments<S, LiveStoreOptions<RowOf<S, T>>>
): Store<LiveQueryState<RowOf<S, T>>> {
  return queryStore(client, sql, params, options);
}

/**
 * Returns a store with a paginated live list, for infinite scroll. `loadMore` and `loadPrevious` add a page, and all
 * loaded pages stay live. The list runs while the store has a subscriber. `null` as `options` skips the list.
 *
 * The list consists of several live queries, so it can briefly show part of a commit. It can page through more than
 * 10,000 rows of a view, but fails with `SUBSCRIPTION_FAILED` if new rows push one of its live queries over that limit.
 * When the user's permissions change, it reloads as many rows as it had, at least one page, and updates `hasMore`.
 *
 * @example
 * ```ts
 * const messages = liveList<Message>(client, { table: "chat.messages", by: "id", descending: true });
 * const unsubscribe = messages.subscribe(({ rows }) => render(rows));
 * const showOlder = () => messages.get().loadMore();
 * ```
 */
export function liveList<T = Row, N extends string = string>(
  client: KalamClient,
  options: LiveListOptions<TableRow<N, T>, N> | null,
): Store<LiveListPages<TableRow<N, T>>> {
  return listStore(client, options);
}

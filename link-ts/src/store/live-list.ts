// A paginated live list for infinite scroll. It joins the two sides of its starting point, and reloads them after a resync.
import type {
  KalamClient,
  KalamError,
  LiveQuery,
  LiveStatus,
  Row,
} from "kalam-link";
import { userChangesOf } from "../user-changes.js";
import { toCells, toParams, withJsonCasts } from "../values.js";
import {
  constantStore,
  type HydratedStore,
  LazyStore,
  logFailure,
} from "./lazy-store.js";
import { ListSide, type ListSpec } from "./list-side.js";

/**
 * Options for `liveList` and `useLiveList`.
 *
 * @example
 * ```ts
 * const newestFirst: LiveListOptions<Message> = { table: "chat.messages", by: "id", descending: true };
 * ```
 */
export interface LiveListOptions<T, N extends string = string> {
  /** The table or view to read. Use a view to paginate a join. */
  table: N;
  /**
   * The column to sort and paginate by. NULL sorts above every value, as in SQL. For best performance, use the primary key
   * or index column that follows the columns fixed by `where`.
   */
  by: keyof T & string;
  /** Whether to sort in descending order. Defaults to false. */
  descending?: boolean;
  /** A SQL condition, without the WHERE keyword. */
  where?: string;
  /** The values of `$1`, `$2`, … in `where`. */
  params?: readonly unknown[];
  /** The number of rows in the first page and in each added page. Defaults to 50. */
  pageSize?: number;
  /**
   * The value of `by` at which the list opens, such as the id of a search result. No row needs to have this value.
   * `loadPrevious` adds the rows before it. By default, the list opens at its first row.
   */
  startAt?: unknown;
  /** The rows to return during server rendering and hydration, and until the first page has loaded. */
  initialRows?: readonly T[];
}

/**
 * The rows of a list, and its pagination towards the end.
 *
 * @example
 * ```ts
 * const atEnd = ({ hasMore, loadMore }: LiveListState<Message>) => hasMore && loadMore();
 * ```
 */
export interface LiveListState<T> {
  rows: readonly T[];
  status: LiveStatus;
  error: KalamError | undefined;
  /** Whether there are rows after the loaded pages. */
  hasMore: boolean;
  isLoadingMore: boolean;
  /** Loads the next page, unless one is already loading. While offline, it waits for the connection. */
  loadMore: () => void;
}

/**
 * The state of `liveList` and `useLiveList`, which paginates in both directions.
 *
 * @example
 * ```ts
 * const atStart = ({ hasPrevious, loadPrevious }: LiveListPages<Message>) => hasPrevious && loadPrevious();
 * ```
 */
export interface LiveListPages<T> extends LiveListState<T> {
  /** Whether there are rows before the loaded pages, which requires `startAt`. */
  hasPrevious: boolean;
  isLoadingPrevious: boolean;
  /** Loads the page before the first row, unless one is already loading. While offline, it waits for the connection. */
  loadPrevious: () => void;
  /** Whether `null` has skipped the list. There are then no rows, and the status stays `loading`. */
  isSkipped: boolean;
}

const PAGE_SIZE = 50;

const LOADING: LiveListPages<never> = {
  rows: [],
  status: "loading",
  error: undefined,
  hasMore: false,
  hasPrevious: false,
  isLoadingMore: false,
  isLoadingPrevious: false,
  isSkipped: false,
  loadMore: () => {},
  loadPrevious: () => {},
};

export function listStore<T>(
  client: KalamClient,
  options: LiveListOptions<T> | null,
): HydratedStore<LiveListPages<T>> {
  if (!options) return constantStore({ ...LOADING, isSkipped: true });
  const spec = specOf(options);
  const { store } = new LiveList(client, spec, options.initialRows ?? []);
  const initial = store.get();
  const { get, subscribe } = store;
  return { get, subscribe, getInitial: () => initial };
}

/** Returns the definition of a list as JSON, which is equal for equal lists. */
export function listKey<T>(options: LiveListOptions<T> | null): string {
  if (!options) return "null";
  const { params, startAt, ...rest } = specOf(options);
  return JSON.stringify([rest, toParams([startAt, ...params])]);
}

/** Copies the definition of a list, because the caller may change its parameters later. */
function specOf<T>(options: LiveListOptions<T>): ListSpec {
  return {
    table: options.table,
    by: options.by,
    descending: !!options.descending,
    where: options.where && withJsonCasts(options.where, options.params),
    params: toCells(options.params ?? [], options.where),
    pageSize: options.pageSize ?? PAGE_SIZE,
    startAt: toCells([options.startAt])[0] ?? undefined,
  };
}

class LiveList<T> {
  readonly store: LazyStore<LiveListPages<T>>;
  readonly #client: KalamClient;
  readonly #spec: ListSpec;
  /** The rows to show until the first load is complete. */
  #initialRows: readonly T[];
  #next: ListSide<T> | undefined;
  #previous: ListSide<T> | undefined;
  /** The controller that closes all live queries of the list. */
  #closer = new AbortController();
  /** Whether the sides are closed. Their rows stay visible until the replacements have loaded. */
  #isOutdated = true;
  /** Set if the client has closed the list. */
  #failure: KalamError | undefined;
  /** The user who may see `#initialRows`. */
  readonly #firstUser: number;
  /** The functions that remove the list's listeners, which it has while it has subscribers. */
  #cleanups: (() => void)[] = [];

  constructor(client: KalamClient, spec: ListSpec, initialRows: readonly T[]) {
    this.#client = client;
    this.#spec = spec;
    this.#initialRows = initialRows;
    this.#firstUser = userChangesOf(client).count();
    this.store = new LazyStore(this.#current(), (isWatched) =>
      isWatched ? this.#start() : this.#stop(),
    );
  }

  #start(): void {
    if (this.#cleanups.length > 0) return;
    const users = userChangesOf(this.#client);
    const restart = () => {
      if (users.count() !== this.#firstUser) this.#initialRows = [];
      this.#clear();
      void this.#reload();
    };
    this.#cleanups = [
      this.#client.onConnect(() => this.#retry()),
      users.subscribe(restart),
    ];
    restart();
  }

  #stop(): void {
    for (const cleanup of this.#cleanups.splice(0)) cleanup();
    this.#clear();
  }

  /** Closes the sides and discards their rows. */
  #clear(failure?: KalamError): void {
    this.#closer.abort();
    this.#failure = failure;
    this.#isOutdated = true;
    this.#next = this.#previous = undefined;
    this.#publish();
  }

  /**
   * Loads as many rows as the list shows, in new ranges. A resync needs this too, because the ranges were chosen for other
   * rows: an open-ended range would load every row that has just become visible.
   */
  async #reload(): Promise<void> {
    this.#closer.abort();
    this.#closer = new AbortController();
    this.#isOutdated = true;
    const { signal } = this.#closer;
    const owner = {
      client: this.#client,
      spec: this.#spec,
      signal,
      onChange: () => signal.aborted || this.#publish(),
      onResync: () => void this.#reload(),
      onClosed: (error: KalamError) => this.#clear(error),
    };
    const { pageSize, startAt } = this.#spec;
    const next = new ListSide<T>(owner, "forward");
    const previous =
      startAt === undefined ? undefined : new ListSide<T>(owner, "backward");
    const { length } = this.#next?.rows ?? this.#initialRows;
    await Promise.all([
      next.load(Math.max(pageSize, length)),
      previous?.load(this.#previous?.rows.length ?? 0),
    ]);
    if (signal.aborted) return;
    [this.#next, this.#previous] = [next, previous];
    this.#initialRows = [];
    this.#isOutdated = false;
    this.#publish();
  }

  #liveQueries(): LiveQuery<T>[] {
    return [this.#previous, this.#next].flatMap((side) => side?.queries ?? []);
  }

  readonly #loadMore = (): void => this.#loadPage(this.#next);

  readonly #loadPrevious = (): void => this.#loadPage(this.#previous);

  #loadPage(side: ListSide<T> | undefined): void {
    // A failure of the other side has made the whole list fail.
    this.#retry();
    if (!this.#isOutdated && side?.hasMore && !side.isLoading)
      void side.load(this.#spec.pageSize);
  }

  /** Repeats the loads that have failed. */
  #retry(): void {
    if (this.#isOutdated) return;
    for (const side of [this.#next, this.#previous])
      if (side?.error) void side.load(this.#spec.pageSize);
  }

  /** Notifies the subscribers, unless only hidden rows have changed. */
  #publish(): void {
    const next = this.#isOutdated ? undefined : this.#next;
    // After all shown rows were deleted, there is nothing to scroll, so the application may never call `loadMore`.
    if (next?.hasMore && !next.isLoading && !next.error && next.isEmpty)
      void next.load(this.#spec.pageSize);
    const [before, state] = [this.store.get(), this.#current()];
    if (state.error && state.error !== before.error && !this.#failure)
      logFailure(this.#spec.table, state.error);
    if (isSame(before.rows, state.rows)) state.rows = before.rows;
    if (!isSame(Object.values(before), Object.values(state)))
      this.store.set(state);
  }

  #current(): LiveListPages<T> {
    const [next, previous] = [this.#next, this.#previous];
    const state = {
      ...LOADING,
      loadMore: this.#loadMore,
      loadPrevious: this.#loadPrevious,
    };
    if (this.#failure)
      return { ...state, status: "failed", error: this.#failure };
    if (!next) return { ...state, rows: this.#initialRows };
    const queries = this.#liveQueries();
    const error = [next, previous, ...queries].find((one) => one?.error)?.error;
    const slowest =
      queries.find(({ status }) => status !== "live") ?? queries[0];
    const status =
      slowest && this.#isOutdated ? "catching_up" : slowest?.status;
    return {
      ...state,
      rows: withoutDuplicates(
        (previous?.rows ?? []).concat(next.rows),
        queries,
      ),
      status: error ? "failed" : (status ?? "loading"),
      error,
      hasMore: next.hasMore,
      hasPrevious: previous?.hasMore ?? false,
      isLoadingMore: !this.#isOutdated && next.isLoading,
      isLoadingPrevious: !this.#isOutdated && !!previous?.isLoading,
    };
  }
}

/** The serialized primary key of each row. A row that changes is a new object. */
const keys = new WeakMap<Row, string | undefined>();

/** Keeps the first row of each primary key. A row that moves can enter its new range before it has left the old one. */
function withoutDuplicates<T>(rows: T[], queries: LiveQuery<T>[]): T[] {
  const columns = queries[0]?.schema.filter(({ flags }) =>
    flags?.includes("pk"),
  );
  if (!columns?.length) return rows;
  const seen = new Set<string | undefined>();
  return (rows as Row[]).filter((row) => {
    if (!keys.has(row))
      keys.set(row, toParams(columns.map(({ name }) => row[name])));
    const key = keys.get(row);
    return !seen.has(key) && seen.add(key);
  }) as T[];
}

function isSame(some: readonly unknown[], others: readonly unknown[]): boolean {
  return (
    some.length === others.length &&
    some.every((value, index) => value === others[index])
  );
}

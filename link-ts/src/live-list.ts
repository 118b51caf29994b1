// A paginated live list for infinite scroll. Pages are value ranges of a column (keyset pagination), so inserts and
// deletes do not shift them.
import type {
  KalamClient,
  KalamError,
  LiveQuery,
  LiveStatus,
  Row,
} from "kalam-link";
import { checkTableName, quoted } from "./build-statements.js";

/**
 * Options for `useLiveList`.
 *
 * @example
 * ```ts
 * const newestFirst: LiveListOptions<Message> = { table: "chat.messages", by: "id", descending: true };
 * ```
 */
export interface LiveListOptions<T> {
  /** The table or view to read. Use a view to paginate a join. */
  table: string;
  /**
   * The column to sort and paginate by. Rows in which it is NULL are omitted. For best performance, use the primary key
   * or index column that follows the columns fixed by `where`.
   */
  by: keyof T & string;
  /** Whether to sort in descending order. Defaults to false. */
  descending?: boolean;
  /** A SQL condition, without the WHERE keyword. */
  where?: string;
  /** The values of `$1`, `$2`, … in `where`. */
  params?: readonly unknown[];
  /** The number of rows in the first page and in each page that `loadMore` adds. Defaults to 50. */
  pageSize?: number;
}

/**
 * The return value of `useLiveList`.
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
  /** Whether there are rows beyond the loaded pages. */
  hasMore: boolean;
  isLoadingMore: boolean;
  /** Loads the next page, unless one is already loading. While offline, it waits for the connection. */
  loadMore: () => void;
}

/** Consecutive pages served by one live query. A range starts where the previous one ends. */
interface Range<T> {
  query: LiveQuery<T>;
  pages: number;
  /** The last value of the sort column in this range, or `undefined` if the range extends to the end of the list. */
  last: unknown;
}

const PAGE_SIZE = 50;
/** The highest LIMIT of a subscription, minus the extra row that reveals whether there are more. */
const PAGE_SIZE_MAX = 9_999;

/** An external store for React, with a single subscriber. */
export class LiveList<T> {
  readonly #client: KalamClient;
  readonly #options: LiveListOptions<T>;
  #ranges: Range<T>[] = [];
  #listener: (() => void) | undefined;
  /** The controller that closes all live queries of the list. */
  #queries = new AbortController();
  /** Whether the ranges are closed. Their rows stay visible until the replacements have loaded. */
  #isOutdated = false;
  #state: LiveListState<T>;
  #isLoading = false;
  /** The error from loading the most recent page. */
  #error: KalamError | undefined;

  constructor(client: KalamClient, options: LiveListOptions<T>) {
    this.#client = client;
    this.#options = options;
    this.#state = this.#current();
  }

  readonly state = (): LiveListState<T> => this.#state;

  readonly subscribe = (listener: () => void): (() => void) => {
    this.#listener = listener;
    this.#ranges = [];
    this.#reload();
    const removeListener = this.#client.onConnect(
      () => this.#error && this.#loadMore(),
    );
    return () => {
      removeListener();
      this.#queries.abort();
    };
  };

  /**
   * Loads the list from the start. A resync needs this too, because the ranges were chosen for other rows: an
   * open-ended range would load every row that has just become visible.
   */
  #reload(): void {
    this.#queries.abort();
    this.#queries = new AbortController();
    this.#isOutdated = true;
    this.#showLoading(async (signal) => {
      const ranges: Range<T>[] = [];
      let wanted = this.#ranges.flatMap(({ query }) => query.rows).length;
      try {
        do {
          await this.#addPage(ranges, signal, Math.min(wanted, PAGE_SIZE_MAX));
          wanted -= PAGE_SIZE_MAX;
        } while (wanted > 0 && ranges.at(-1)?.last !== undefined);
      } finally {
        if (!signal.aborted) [this.#ranges, this.#isOutdated] = [ranges, false];
      }
    });
  }

  readonly #loadMore = (): void => {
    const isWatched = this.#listener && !this.#queries.signal.aborted;
    const isComplete = this.#ranges.length > 0 && !this.#state.hasMore;
    if (isWatched && !this.#isLoading && !isComplete)
      this.#showLoading((signal) => this.#addPage(this.#ranges, signal));
  };

  #showLoading(load: (signal: AbortSignal) => Promise<void>): void {
    const { signal } = this.#queries;
    const show = (isLoading: boolean, error?: KalamError) => {
      if (signal.aborted) return;
      this.#isLoading = isLoading;
      this.#error = error;
      this.#notify();
    };
    show(true);
    load(signal).then(
      () => show(false),
      (error: KalamError) => show(false, error),
    );
  }

  /**
   * Appends a page. Ranges of equal size are merged like carries in a binary counter, so a thousand pages need at most
   * ten subscriptions.
   */
  async #addPage(
    ranges: Range<T>[],
    signal: AbortSignal,
    rowsMin = 0,
  ): Promise<void> {
    const { by, pageSize = PAGE_SIZE } = this.#options;
    const size = Math.max(pageSize, rowsMin);
    const ahead = await this.#load(signal, {
      after: ranges.at(-1)?.last,
      limit: size + 1,
    });
    const last =
      ahead.rows.length > size ? (ahead.rows[size - 1] as Row)[by] : undefined;
    let [kept, pages] = [ranges.length, 1];
    for (; ranges[kept - 1]?.pages === pages; kept -= 1) pages *= 2;
    const loadRange = () =>
      this.#load(signal, { after: ranges[kept - 1]?.last, last });
    // Keep `ahead` open until the range has loaded, to detect a resync that would move the page boundary.
    const query = await loadRange()
      .catch((error: KalamError) => {
        if (pages === 1 || error.code !== "SUBSCRIPTION_FAILED") throw error;
        // The merged range may exceed the server's limit for one result, so load the page by itself.
        [kept, pages] = [ranges.length, 1];
        return loadRange();
      })
      .finally(() => ahead.close());
    for (const range of ranges.splice(kept)) range.query.close();
    ranges.push({ query, pages, last });
    query.onRows(() => this.#notify());
  }

  /** Starts a live query for a range. With `limit`, it selects only the sort column, to find the page boundary. */
  async #load(
    signal: AbortSignal,
    { after, last, limit }: { after: unknown; last?: unknown; limit?: number },
  ): Promise<LiveQuery<T>> {
    const { table, descending, where } = this.#options;
    const by = quoted(this.#options.by);
    const params = [...(this.#options.params ?? [])];
    const [beyond, within, order] = descending
      ? ["<", ">=", "DESC"]
      : [">", "<=", "ASC"];
    let sql = `SELECT ${limit ? by : "*"} FROM ${checkTableName(table)} WHERE ${by} IS NOT NULL`;
    if (where) sql += ` AND (${where})`;
    if (after !== undefined)
      sql += ` AND ${by} ${beyond} $${params.push(after)}`;
    if (last !== undefined) sql += ` AND ${by} ${within} $${params.push(last)}`;
    sql += ` ORDER BY ${by} ${order}`;
    if (limit) sql += ` LIMIT $${params.push(limit)}`;
    const query = this.#client.live<T>(sql, params, {
      signal,
      // The next list has other ranges, so an offline client would never read this result again.
      persist: false,
      onResync: (reason) => reason !== "window_reloaded" && this.#reload(),
    });
    try {
      await query.ready();
    } catch (error) {
      query.close();
      throw error;
    }
    return query;
  }

  #notify(): void {
    this.#state = this.#current();
    this.#listener?.();
  }

  #current(): LiveListState<T> {
    const queries = this.#ranges.map(({ query }) => query);
    const error = this.#error ?? queries.find((query) => query.error)?.error;
    const slowest =
      queries.find(({ status }) => status !== "live") ?? queries[0];
    const status =
      slowest && this.#isOutdated ? "catching_up" : slowest?.status;
    return {
      rows: queries.flatMap(({ rows }) => rows),
      status: error ? "failed" : (status ?? "loading"),
      error,
      hasMore: this.#ranges.at(-1)?.last !== undefined,
      isLoadingMore: this.#isLoading && !this.#isOutdated && queries.length > 0,
      loadMore: this.#loadMore,
    };
  }
}

// A long list that grows page by page and stays live. Pages are ranges of a column, so rows that come or go shift none of them.
import type {
  KalamClient,
  KalamError,
  LiveQuery,
  LiveStatus,
  Row,
} from "kalam-link";
import { named, quoted } from "./statements.js";

/**
 * Which rows a list has.
 *
 * @example
 * ```ts
 * const newestFirst: LiveListOptions<Message> = { table: "chat.messages", by: "id", descending: true };
 * ```
 */
export interface LiveListOptions<T> {
  table: string;
  /** Orders the list: best the next column of the key, or of an index, after those that `where` fixes. Rows with NULL are left out. */
  by: keyof T & string;
  descending?: boolean;
  /** As after WHERE. */
  where?: string;
  params?: readonly unknown[];
  /** Rows at first, and with each `loadMore` (50). */
  pageSize?: number;
}

/**
 * What `useLiveList` gives.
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
  hasMore: boolean;
  isLoadingMore: boolean;
  /** Adds a page, unless one is on its way. Without a connection it waits for one. */
  loadMore: () => void;
}

/** Pages that one live query has, from the end of the range before. */
interface Range<T> {
  query: LiveQuery<T>;
  pages: number;
  /** The value that it ends with; none at the end of the list. */
  last: unknown;
}

const PAGE_SIZE = 50;
/** With the row that tells whether there are more, the highest LIMIT of a subscription. */
const PAGE_SIZE_MAX = 9_999;

/** A store for React, with one watcher. */
export class LiveList<T> {
  readonly #client: KalamClient;
  readonly #options: LiveListOptions<T>;
  #ranges: Range<T>[] = [];
  #told: (() => void) | undefined;
  /** Closes all of its queries. */
  #queries = new AbortController();
  /** The ranges are closed, and stay in sight until others are loaded. */
  #isOutdated = false;
  #state: LiveListState<T>;
  #isLoading = false;
  /** Of the last page. */
  #error: KalamError | undefined;

  constructor(client: KalamClient, options: LiveListOptions<T>) {
    this.#client = client;
    this.#options = options;
    this.#state = this.#current();
  }

  readonly state = (): LiveListState<T> => this.#state;

  readonly subscribe = (told: () => void): (() => void) => {
    this.#told = told;
    this.#ranges = [];
    this.#begin();
    const ignore = this.#client.onConnect(
      () => this.#error && this.#loadMore(),
    );
    return () => {
      ignore();
      this.#queries.abort();
    };
  };

  /** Also after a resync: the ranges were cut for other rows, and one without an end would take all of a room that was joined. */
  #begin(): void {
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
    const isWatched = this.#told && !this.#queries.signal.aborted;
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
      this.#tell();
    };
    show(true);
    load(signal).then(
      () => show(false),
      (error: KalamError) => show(false, error),
    );
  }

  /** Ranges of equal size become one, as digits carry in a binary number: a thousand pages are ten subscriptions at most. */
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
    // Until then it hears of a resync that would move the end of the page.
    const query = await this.#load(signal, {
      after: ranges[kept - 1]?.last,
      last,
    }).finally(() => ahead.close());
    for (const range of ranges.splice(kept)) range.query.close();
    ranges.push({ query, pages, last });
    query.onRows(() => this.#tell());
  }

  /** With a limit it only looks for where a page ends. */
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
    let sql = `SELECT ${limit ? by : "*"} FROM ${named(table)} WHERE ${by} IS NOT NULL`;
    if (where) sql += ` AND (${where})`;
    if (after !== undefined)
      sql += ` AND ${by} ${beyond} $${params.push(after)}`;
    if (last !== undefined) sql += ` AND ${by} ${within} $${params.push(last)}`;
    sql += ` ORDER BY ${by} ${order}`;
    if (limit) sql += ` LIMIT $${params.push(limit)}`;
    const query = this.#client.live<T>(sql, params, {
      signal,
      onResync: (reason) => reason !== "window_reloaded" && this.#begin(),
    });
    try {
      await query.ready();
    } catch (error) {
      query.close();
      throw error;
    }
    return query;
  }

  #tell(): void {
    this.#state = this.#current();
    this.#told?.();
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

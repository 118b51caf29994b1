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

/** A store for React, with one watcher. */
export class LiveList<T> {
  readonly #client: KalamClient;
  readonly #options: LiveListOptions<T>;
  #ranges: Range<T>[] = [];
  #watcher: { told: () => void; signal: AbortSignal } | undefined;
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
    const watching = new AbortController();
    this.#watcher = { told, signal: watching.signal };
    this.#ranges = [];
    this.#isLoading = false;
    this.#loadMore();
    const ignore = this.#client.onConnect(
      () => this.#error && this.#loadMore(),
    );
    return () => {
      ignore();
      watching.abort();
    };
  };

  readonly #loadMore = (): void => {
    const signal = this.#watcher?.signal;
    const isComplete = this.#ranges.length > 0 && !this.#state.hasMore;
    if (!signal || this.#isLoading || isComplete) return;
    const show = (isLoading: boolean, error?: KalamError) => {
      if (signal.aborted) return;
      this.#isLoading = isLoading;
      this.#error = error;
      this.#tell();
    };
    show(true);
    this.#addPage(signal).then(
      () => show(false),
      (error: KalamError) => show(false, error),
    );
  };

  /** Ranges of equal size become one, as digits carry in a binary number: a thousand pages are ten subscriptions at most. */
  async #addPage(signal: AbortSignal): Promise<void> {
    const { by, pageSize = PAGE_SIZE } = this.#options;
    const ranges = this.#ranges;
    const ahead = await this.#load(signal, {
      after: ranges.at(-1)?.last,
      limit: pageSize + 1,
    });
    ahead.close();
    const last =
      ahead.rows.length > pageSize
        ? (ahead.rows[pageSize - 1] as Row)[by]
        : undefined;
    let [kept, pages] = [ranges.length, 1];
    for (; ranges[kept - 1]?.pages === pages; kept -= 1) pages *= 2;
    const query = await this.#load(signal, {
      after: ranges[kept - 1]?.last,
      last,
    });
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
    const query = this.#client.live<T>(sql, params, { signal });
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
    this.#watcher?.told();
  }

  #current(): LiveListState<T> {
    const queries = this.#ranges.map(({ query }) => query);
    const error = this.#error ?? queries.find((query) => query.error)?.error;
    const slowest =
      queries.find(({ status }) => status !== "live") ?? queries[0];
    return {
      rows: queries.flatMap(({ rows }) => rows),
      status: error ? "failed" : (slowest?.status ?? "loading"),
      error,
      hasMore: this.#ranges.at(-1)?.last !== undefined,
      isLoadingMore: this.#isLoading && queries.length > 0,
      loadMore: this.#loadMore,
    };
  }
}

// Loads the pages on one side of a list's starting point. Its ranges are bounded by values of the sort column (keyset
// pagination), so inserts and deletes do not shift them.
import type { KalamClient, KalamError, LiveQuery, Row } from "kalam-link";
import { checkTableName, invalid, quoted } from "../build-statements.js";
import type { OwnedLiveOptions } from "../subscriptions.js";
import { ListRange } from "./list-range.js";

/** The definition of a list, with its defaults applied. */
export interface ListSpec {
  table: string;
  by: string;
  descending: boolean;
  where: string | undefined;
  params: readonly unknown[];
  pageSize: number;
  startAt: unknown;
}

/** The parts of a list that its sides use. */
export interface ListOwner {
  client: KalamClient;
  spec: ListSpec;
  /** Closes all live queries. */
  signal: AbortSignal;
  onChange(): void;
  /** Called when the server reloads a range, whose boundaries were then chosen for other rows. */
  onResync(): void;
  /** Called when the client closes a query of the list. */
  onClosed(error: KalamError): void;
}

/** The most rows that a range has, unless a page is larger. */
const RANGE_ROWS_MAX = 1_000;
/** The most rows of a view's live query, minus the extra row that reveals whether there are more. */
const RESULT_ROWS_MAX = 9_999;
/** The most ranges of a list. By default, a socket allows 100 subscriptions. */
const RANGES_MAX = 32;

export class ListSide<T> {
  readonly #owner: ListOwner;
  /** Whether this is the side before `startAt`. */
  readonly #isBackward: boolean;
  /** The ranges, from the starting point outwards. Only the last has hidden rows. */
  readonly #ranges: ListRange<T>[] = [];
  /** The open queries, including those that are still loading. */
  #opened: LiveQuery<T>[] = [];
  /** The number of rows that were requested but are not shown yet. */
  #wanted = 0;
  /** Whether the sort column can be NULL. A query that allows for NULL cannot use an index range. */
  #isNullable = false;
  isLoading = false;
  /** The error from loading the most recent page. */
  error: KalamError | undefined;

  constructor(owner: ListOwner, direction: "forward" | "backward") {
    this.#owner = owner;
    this.#isBackward = direction === "backward";
    // The queries do not get the signal, because Node warns about more than ten listeners.
    owner.signal.addEventListener("abort", () => {
      for (const query of this.#opened) query.close();
    });
  }

  /** The rows that the list shows, in its order. */
  get rows(): T[] {
    const parts = this.#ranges.map(({ rows }) => rows);
    if (this.#isBackward) parts.reverse();
    return ([] as T[]).concat(...parts);
  }

  get queries(): LiveQuery<T>[] {
    return this.#ranges.map(({ query }) => query);
  }

  get isEmpty(): boolean {
    return this.#ranges.every(({ rows }) => rows.length === 0);
  }

  get hasMore(): boolean {
    const range = this.#ranges.at(-1);
    return !!range && (range.hasHidden || range.last !== undefined);
  }

  /** Shows `count` more rows. After a failure, it shows the rows that are still missing instead. */
  async load(count: number): Promise<void> {
    if (!this.error) this.#wanted = count;
    this.error = undefined;
    this.isLoading = true;
    this.#owner.onChange();
    const reveal = () => {
      this.#wanted -= this.#ranges.at(-1)?.reveal(this.#wanted) ?? 0;
      return this.#ranges.length === 0 || (this.#wanted > 0 && this.hasMore);
    };
    try {
      // Several calls from one event count as one, even if the page has been read ahead.
      await Promise.resolve();
      checkSpec(this.#owner.spec);
      while (reveal()) await this.#grow();
    } catch (error) {
      if (!this.#owner.signal.aborted) this.error = error as KalamError;
    }
    this.isLoading = false;
    this.#owner.onChange();
  }

  /** Adds a range that is as large as all earlier ranges, so that few subscriptions serve many pages. */
  async #grow(): Promise<void> {
    const { pageSize, startAt } = this.#owner.spec;
    const sides = startAt === undefined ? 1 : 2;
    if (this.#ranges.length >= RANGES_MAX / sides) await this.#merge();
    const needed = Math.min(Math.max(pageSize, this.#wanted), RESULT_ROWS_MAX);
    const size = Math.max(needed, Math.min(this.rows.length, RANGE_ROWS_MAX));
    await this.#addRange(size).catch((error: KalamError) => {
      if (size === needed || !isOverLimit(error)) throw error;
      return this.#addRange(needed);
    });
  }

  async #addRange(size: number): Promise<void> {
    const after = this.#ranges.at(-1)?.last;
    const { last, query } = await this.#findBoundary(after, size);
    const { by } = this.#owner.spec;
    this.#isNullable = !query.schema.some(
      ({ name, flags }) => name === by && flags?.includes("nn"),
    );
    try {
      this.#ranges.push(await this.#loadRange(after, last));
    } finally {
      // The query stayed open to detect a resync, which would move the boundary.
      query.close();
    }
  }

  /** Replaces the two smallest neighbouring ranges with one, which downloads their rows again. */
  async #merge(): Promise<void> {
    const ranges = this.#ranges;
    const sizes = ranges.map(({ query }) => query.rows.length);
    const sums = sizes.slice(1).map((size, at) => size + (sizes[at] as number));
    const at = sums.indexOf(Math.min(...sums));
    try {
      const [after, last] = [ranges[at - 1]?.last, ranges[at + 1]?.last];
      const merged = await this.#loadRange(after, last);
      merged.reveal(Number.POSITIVE_INFINITY);
      for (const { query } of ranges.splice(at, 2, merged)) query.close();
    } catch (error) {
      // The separate ranges still work, until the socket has no subscription left.
      if (!isOverLimit(error as KalamError)) throw error;
    }
  }

  /** Finds the value of the sort column `size` rows beyond `after`. It is `undefined` if no further row follows. */
  async #findBoundary(after: unknown, size: number) {
    const { by, descending } = this.#owner.spec;
    const order = descending === this.#isBackward ? "ASC" : "DESC";
    const find = async (offset: number) => {
      const limit = `LIMIT ${size + 1 - offset}${offset ? ` OFFSET ${offset}` : ""}`;
      const query = await this.#open(quoted(by), after, undefined, order, {
        limit,
      });
      const [row, next] = (query.rows as Row[]).slice(size - 1 - offset);
      return { query, last: next && row?.[by] };
    };
    return find(size - 1).catch((error: KalamError) => {
      // A live query of a system table cannot have an OFFSET, so it downloads all values up to the boundary.
      if (error.code !== "INVALID_SQL") throw error;
      return find(0);
    });
  }

  async #loadRange(after: unknown, last: unknown): Promise<ListRange<T>> {
    const { spec, onChange } = this.#owner;
    // Both sides sort in the list's order, because reversing the rows would also reverse ties.
    const order = spec.descending ? "DESC" : "ASC";
    // NULL sorts above every value and is never a boundary, so it belongs to the range without an upper bound.
    const upperBound =
      spec.descending === this.#isBackward ? last : (after ?? spec.startAt);
    const hasNulls = this.#isNullable && upperBound === undefined;
    const query = await this.#open("*", after, last, order, { hasNulls });
    return new ListRange(query, last, this.#isBackward, onChange);
  }

  /** Loads a live query of the rows beyond `after`, up to and including `last`. */
  async #open(
    columns: string,
    after: unknown,
    last: unknown,
    order: string,
    { limit = "", hasNulls = false },
  ): Promise<LiveQuery<T>> {
    const { client, spec, signal, onResync, onClosed } = this.#owner;
    signal.throwIfAborted();
    const by = quoted(spec.by);
    const params = [...spec.params];
    const bounds = [`${by} IS NOT NULL`];
    const compare = (operator: string, value: unknown) => {
      if (value !== undefined)
        bounds.push(`${by} ${operator} $${params.push(value)}`);
    };
    const [beyond, within] =
      spec.descending === this.#isBackward ? [">", "<="] : ["<", ">="];
    if (after !== undefined) compare(beyond, after);
    else compare(this.#isBackward ? beyond : `${beyond}=`, spec.startAt);
    compare(within, last);
    const range = bounds.join(" AND ");
    const conditions = [hasNulls ? `(${range} OR ${by} IS NULL)` : range];
    // The line break ends a comment.
    if (spec.where) conditions.push(`(${spec.where}\n)`);
    const sql = `SELECT ${columns} FROM ${checkTableName(spec.table)} WHERE ${conditions.join(" AND ")} ORDER BY ${by} ${order} ${limit}`;
    const options: OwnedLiveOptions<T> = {
      // The next list has other ranges, so an offline client would never read this result again.
      persist: false,
      onResync: (reason) => reason !== "window_reloaded" && onResync(),
      onClosed,
    };
    const query = client.live<T>(sql, params, options);
    this.#opened = [...this.#opened.filter((one) => !one.isClosed), query];
    try {
      await query.ready();
    } catch (error) {
      query.close();
      throw error;
    }
    return query;
  }
}

/** Matches a parameter and captures its number. It also matches the strings, names and comments in which `$` is no parameter. */
const PARAMETER =
  /\$(\d+)|e'(?:\\.|''|[^'\\])*'|'[^']*'|"[^"]*"|\$(\w*)\$.*?\$\2\$|--[^\n\r]*|\/\*.*?\*\/|\w[\w$]*/gis;

function checkSpec({ pageSize, where, params }: ListSpec): void {
  if (!(pageSize >= 1)) throw invalid("`pageSize` must be at least 1");
  // The server cannot notice a missing parameter, because the boundary of a range would take its place.
  for (const [, number] of (where ?? "").matchAll(PARAMETER))
    if (Number(number) > params.length)
      throw invalid(`parameter $${number} is missing`);
}

/** Returns whether a range may have exceeded the server's limit for the result of a view. */
function isOverLimit({ code }: KalamError): boolean {
  return code === "SUBSCRIPTION_FAILED";
}

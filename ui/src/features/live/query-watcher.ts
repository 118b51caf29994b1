// The state of the query on the Live screen. Changes are applied as they arrive and rendered a few times per second.

import type {
  Field,
  KalamClient,
  KalamError,
  LiveEdit,
  LiveStatus,
  Row,
} from "kalam-link";
import {
  type Cells,
  type RowSet,
  rowSetOf,
  withReadableTimes,
} from "~/lib/format-cells";
import { Store } from "~/lib/observable-store";
import type { Connection } from "~/lib/session-context";
import { tokensOf, writesAfterWith } from "~/lib/sql-tokens";
import { resolveUser } from "~/lib/user-names";
import { connectAs } from "./connect-as";

/** An entry in the change log. */
export interface Change {
  id: number;
  at: number;
  kind: "insert" | "update" | "delete";
  fields: readonly Field[];
  cells: Cells;
  old?: Cells;
}

export interface WatchState {
  status: LiveStatus | "polling";
  set: RowSet;
  /** The most recent changes, newest first. */
  log: Change[];
  changes: number;
  /** The time from the commit of the latest insert or update to its arrival in the browser. */
  lagMs?: number;
  /** The server's reason for rejecting the subscription. It is set when the query is polled instead. */
  pollingReason?: string;
  error?: Error;
}

const RENDER_INTERVAL_MS = 100;
const POLL_EVERY_MS = 1_000;
const FLASH_MS = 1_500;
const LOG_MAX = 100;
/** The layout of `_seq`: milliseconds since the start of 2025, shifted left by 12 bits. */
const SEQ = { epochMs: Date.UTC(2025, 0), perMs: 4096 };
/** Matches read-only statements, which are the only ones that are safe to poll. */
const READS = /^[\s(]*(select|with|values|show)\b/i;
/** The errors with which the server rejects a subscription that may still work as a plain query. */
const NOT_LIVE = [
  "INVALID_SQL",
  "UNSUPPORTED",
  "NOT_FOUND",
  "UNAUTHORIZED",
  "SUBSCRIPTION_FAILED",
];

/** Keeps a query's result up to date, through a subscription or by polling. */
export class QueryWatcher {
  readonly shown = new Store<WatchState>({
    status: "loading",
    set: { fields: [], rows: [] },
    log: [],
    changes: 0,
  });
  readonly #caller: string;
  readonly #abort = new AbortController();
  readonly #lastChanges = new WeakMap<Cells, Change>();
  readonly #state = { ...this.shown.get() };
  #client: KalamClient;
  #fields: readonly Field[] = [];
  #rows: Cells[] = [];
  #log: Change[] = [];
  #serverAheadMs = 0;
  /** The highest `_seq` so far. An older row that moves into a LIMIT window is ignored when measuring lag. */
  #newestSeq = 0;
  #timer: number | undefined;

  constructor({ client, user }: Connection) {
    this.#caller = user;
    this.#client = client;
  }

  /** Starts watching the query, as `asUser` unless that name is empty. Returns a function that stops watching. */
  start(text: string, params: unknown[], asUser: string): () => void {
    this.#subscribe(text, params, asUser).catch(this.#fail);
    return () => this.#abort.abort();
  }

  readonly flashOf = (cells: Cells): Change | undefined => {
    const change = this.#lastChanges.get(cells);
    return change && Date.now() - change.at < FLASH_MS ? change : undefined;
  };

  readonly #fail = (error: Error): void => {
    this.#abort.abort(error);
    this.#updateState({ status: "failed", error });
  };

  async #subscribe(
    text: string,
    params: unknown[],
    typedUser: string,
  ): Promise<void> {
    const [sql = "", ...more] = (await this.#client.splitStatements(text)).map(
      ({ from, to }) => text.slice(from, to),
    );
    if (more.length > 0 || !READS.test(sql) || writesAfterWith(sql))
      throw new Error(
        "Live accepts a single SELECT. Run other statements in SQL Studio.",
      );
    const { signal } = this.#abort;
    const asUser = await resolveUser(this.#client, typedUser);
    if (asUser && asUser !== this.#caller)
      this.#client = await connectAs(asUser, this.#caller, signal, this.#fail);
    const requestedAt = Date.now();
    const { now = "" } =
      (await this.#client.queryOne<{ now: string }>("SELECT NOW() AS now", [], {
        signal,
      })) ?? {};
    // Assume no clock skew unless the server's time falls outside the round trip.
    this.#serverAheadMs =
      Math.min(Date.parse(now) - requestedAt, 0) +
      Math.max(Date.parse(now) - Date.now(), 0);
    this.#newestSeq = (Date.parse(now) - SEQ.epochMs) * SEQ.perMs;
    const query = this.#client.live(sql, params, { signal });
    query.onEdits((edits, status) => {
      const { error } = query;
      if (
        error &&
        this.#fields.length === 0 &&
        NOT_LIVE.includes(error.code) &&
        // Each poll would read the rows of all users, and write an audit record.
        !tokensOf(sql).includes("ALL_USERS")
      ) {
        query.close();
        this.#poll(sql, params, error.message);
        return;
      }
      if (edits.length > 0 || status === "live") this.#fields = query.schema;
      this.#edit(edits);
      this.#updateState({ status, error });
    });
  }

  #edit(edits: readonly LiveEdit<Row>[]): void {
    const cellsOf = (row: Row) =>
      this.#fields.map(({ name, element_type }) =>
        withReadableTimes(row[name], element_type),
      );
    const [removed, inserted]: [Cells[], Cells[]] = [[], []];
    let newest = 0;
    for (const edit of edits) {
      if (edit.kind === "reset") {
        this.#replace(edit.rows.map(cellsOf));
        continue;
      }
      const added = edit.kind === "remove" ? [] : [cellsOf(edit.row)];
      const [old] = this.#rows.splice(
        edit.index,
        edit.kind === "insert" ? 0 : 1,
        ...added,
      );
      if (old && added[0]) this.#recordChange("update", added[0], old);
      else if (old) removed.push(old);
      else inserted.push(...added);

      if (edit.kind !== "remove" && this.#state.status === "live")
        newest = Math.max(newest, Number(edit.row._seq));
    }
    this.#recordDiff(removed, inserted);
    if (newest > this.#newestSeq) {
      this.#newestSeq = newest;
      this.#state.lagMs = Math.max(
        0,
        Date.now() +
          this.#serverAheadMs -
          SEQ.epochMs -
          Math.floor(newest / SEQ.perMs),
      );
    }
  }

  /** Polls a query that cannot be subscribed to, such as one that calls NOW(). */
  async #poll(
    sql: string,
    params: unknown[],
    pollingReason: string,
  ): Promise<void> {
    const { signal } = this.#abort;
    while (!signal.aborted) {
      try {
        const { fields, rows } = rowSetOf(
          await this.#client.query(sql, params, { signal }),
        );
        this.#fields = fields;
        this.#replace(rows);
        this.#updateState({ status: "polling", pollingReason });
      } catch (error) {
        if (!(error as KalamError).retryable)
          return this.#updateState({ status: "failed", error: error as Error });
        this.#updateState({ status: "offline" });
      }
      await new Promise((resolve) => setTimeout(resolve, POLL_EVERY_MS));
    }
  }

  /** Replaces all rows, and records the differences from the previous rows as changes. */
  #replace(rows: readonly Cells[]): void {
    const before = Map.groupBy(this.#rows, (cells) => JSON.stringify(cells));
    this.#rows = rows.map(
      (cells) =>
        (before.size > 0 && before.get(JSON.stringify(cells))?.pop()) || cells,
    );
    this.#recordDiff(
      [...before.values()].flat(),
      rows.filter((cells, index) => cells === this.#rows[index]),
    );
  }

  /** Records removed and added rows. A removed row and an added row with the same key are recorded as one update. */
  #recordDiff(removed: Cells[], inserted: Cells[]): void {
    const key = this.#fields.filter(({ flags }) => flags?.includes("pk"));
    const keyOf = (cells: Cells) =>
      key.length > 0
        ? JSON.stringify(key.map(({ index }) => cells[index]))
        : cells;
    const unpaired = Map.groupBy(removed, keyOf);
    for (const cells of inserted) {
      const old = unpaired.get(keyOf(cells))?.shift();
      this.#recordChange(old ? "update" : "insert", cells, old);
    }
    for (const cells of [...unpaired.values()].flat())
      this.#recordChange("delete", cells);
  }

  #recordChange(kind: Change["kind"], cells: Cells, old?: Cells): void {
    if (this.#state.status === "loading") return;
    this.#state.changes += 1;
    const change = {
      id: this.#state.changes,
      at: Date.now(),
      fields: this.#fields,
      kind,
      cells,
      old,
    };
    this.#lastChanges.set(cells, change);
    this.#log.push(change);
  }

  #updateState(changes: Partial<WatchState>): void {
    Object.assign(this.#state, changes);
    this.#timer ??= window.setTimeout(() => {
      this.#timer = undefined;
      this.#log = this.#log.slice(-LOG_MAX);
      this.shown.set({
        ...this.#state,
        set: { fields: this.#fields, rows: [...this.#rows] },
        log: this.#log.toReversed(),
      });
    }, RENDER_INTERVAL_MS);
  }
}

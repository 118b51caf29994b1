// The newest rows of a conversation. Unlike `LiveList`, it uses one query with a LIMIT, which an offline client can store
// and patch.
import type { KalamClient, LiveQuery } from "kalam-link";
import { isPending } from "../pending-rows.js";
import { MESSAGES, type MessageRow, UNSENT } from "./rows.js";

/** A query that has never reached the server does not know its ORDER BY, so reversing its rows is not enough. */
const byPosition = (a: MessageRow, b: MessageRow) =>
  Number(BigInt(a.position) - BigInt(b.position));

export class History {
  /** The rows, oldest first. */
  rows: readonly MessageRow[] = [];
  isLoading = true;
  hasMore = false;
  error: Error | undefined;
  readonly #client: KalamClient;
  readonly #id: string;
  readonly #pageSize: number;
  readonly #onChange: (replaced: readonly MessageRow[]) => void;
  #query: LiveQuery<MessageRow> | undefined;
  /** The larger query that replaces `#query` once it has loaded. */
  #next: LiveQuery<MessageRow> | undefined;
  /** Whether `rows` starts with rows that have left the LIMIT, and no longer receive changes. */
  #hasOlder = false;

  constructor(
    client: KalamClient,
    id: string,
    pageSize: number,
    onChange: (replaced: readonly MessageRow[]) => void,
  ) {
    this.#client = client;
    this.#id = id;
    this.#pageSize = pageSize;
    this.#onChange = onChange;
  }

  get hasStoredRows(): boolean {
    return !this.rows.every(isPending);
  }

  open(): void {
    this.#query = this.#load(this.#pageSize);
  }

  close(): void {
    this.#query?.close();
    this.#next?.close();
    this.#query = this.#next = undefined;
  }

  loadMore(): void {
    if (this.#query && this.hasMore)
      this.#next ??= this.#load(this.rows.length + this.#pageSize);
  }

  /** Waits until the rows reflect all earlier commits, or the client has given up. `includesOlder` also rereads the older rows. */
  async catchUp(includesOlder: boolean): Promise<void> {
    try {
      if (this.#query) await this.#client.sync();
      if (!this.#query || !includesOlder || !this.#hasOlder) return;
      this.#next ??= this.#load(this.rows.length);
      await this.#next.ready();
    } catch {
      // The query reports its own failure.
    }
  }

  #load(limit: number): LiveQuery<MessageRow> {
    const map = (row: MessageRow) =>
      row.conversation_id === this.#id ? { ...UNSENT, ...row } : undefined;
    const query = this.#client.live<MessageRow>(
      `SELECT * FROM ${MESSAGES} WHERE conversation_id = $1 ORDER BY position DESC LIMIT $2`,
      [this.#id, limit],
      {
        persist: !this.#query,
        ...("outbox" in this.#client && {
          optimistic: { table: MESSAGES, map },
        }),
      },
    );
    query.onEdits((edits, status) => {
      const { rows } = query;
      if (query === this.#next) {
        if (status !== "live" && status !== "failed") return;
        this.#next = undefined;
        (query.error ? query : this.#query)?.close();
        if (!query.error) this.#query = query;
      }
      this.error = query.error;
      this.isLoading = status === "loading" && rows.length === 0;
      if (query === this.#query) this.#show([...rows].sort(byPosition), limit);
      this.#onChange(edits.flatMap((edit) => ("old" in edit ? edit.old : [])));
    });
    return query;
  }

  #show(rows: MessageRow[], limit: number): void {
    // Rows that new ones push out of the LIMIT stay visible. A pending delete leaves a gap until the server refills it.
    const isFull = rows.length >= limit;
    const isPartial = isFull || rows.some(isPending);
    const first = this.rows.findIndex(({ id }) => id === rows[0]?.id);
    const ids = new Set(rows.map(({ id }) => id));
    const older = isPartial
      ? this.rows.slice(0, Math.max(first, 0)).filter(({ id }) => !ids.has(id))
      : [];
    if (first < 0 || !isPartial) this.hasMore = isFull;
    this.#hasOlder = older.length > 0;
    this.rows = [...older, ...rows];
  }
}

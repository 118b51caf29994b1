// The newest rows of a conversation. Unlike `LiveList`, it uses one query with a LIMIT, which an offline client can store
// and patch.
import type { KalamClient, LiveQuery } from "kalam-link";
import { isPending } from "../pending-rows.js";
import { MESSAGES, type MessageRow } from "./rows.js";

/** The defaults of a row that is still in the outbox. */
const UNSENT = {
  metadata: null,
  text: "",
  status: "done",
  error: null,
  request_id: null,
};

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
    this.rows = [...older, ...rows];
  }
}

// Reads conversations whose rows exceed the size limit of one result. A query omits large content, which is fetched by key.

import type { Queries } from "kalam-link";
import { isPending, pendingRows } from "../pending-rows.js";
import { queryMessage } from "./json-columns.js";
import {
  attemptOf,
  BY_KEY,
  isUnfinished,
  MESSAGES,
  type MessageRow,
} from "./rows.js";

/** The columns that hold a message's content. `parts` and `text` are NULL only if they are omitted. */
const CONTENT = ["parts", "text", "metadata", "body"];
/** The size above which a row's content is omitted. */
const ROW_BYTES_MAX = 64_000;
/** The content that one result may have. It leaves half of a live query's 16 MB to a running answer. */
const RESULT_BYTES_MAX = 8_000_000;
const RETRY_MS = 1_000;

/** The SQL expression for the size of a row's content. */
export const CONTENT_BYTES = CONTENT.map(
  (column) => `coalesce(octet_length(${column}::TEXT), 0)`,
).join(" + ");

/** Returns the select list items for these columns, which are NULL in the large ones among `limit` rows. */
export function unlessLarge(limit: number, columns = CONTENT): string {
  const bytes = Math.min(ROW_BYTES_MAX, Math.floor(RESULT_BYTES_MAX / limit));
  return columns
    .map(
      (name) =>
        `CASE WHEN ${CONTENT_BYTES} <= ${bytes} THEN ${name} END AS ${name}`,
    )
    .join();
}

/** Returns a row's content and version, or `undefined` if it has been deleted. */
export function fetchContent(
  db: Queries,
  conversation: string,
  id: string,
  options = {},
): Promise<MessageRow | undefined> {
  return queryMessage(
    db,
    `SELECT ${CONTENT}, status, request_id, attempt_id, _seq FROM ${MESSAGES} WHERE ${BY_KEY}`,
    [conversation, id],
    options,
  );
}

/** The result of a request for the row whose `_seq` was `asked`. The row may have changed or been deleted since. */
interface Fetched {
  asked: unknown;
  row: MessageRow | undefined;
}

/** The omitted content of a live query's rows. */
export class OmittedContent {
  readonly #db: Queries;
  readonly #conversation: string;
  readonly #fetched = new Map<string, Fetched>();

  constructor(db: Queries, conversation: string) {
    this.#db = db;
    this.#conversation = conversation;
  }

  /** Returns the rows with their content, or `undefined` if some content is missing. */
  fill(rows: readonly MessageRow[]): MessageRow[] | undefined {
    const filled = rows.map((row) => this.#fill(row));
    if (!filled.every((row) => !!row)) return;
    const ids = new Set(rows.map(({ id }) => id));
    for (const id of this.#fetched.keys())
      if (!ids.has(id)) this.#fetched.delete(id);
    return filled;
  }

  /** Fetches the content of one row. Returns false if there is none to fetch until the live query's next change. */
  async fetchNext(rows: readonly MessageRow[]): Promise<boolean> {
    const next = rows.find(
      (row) =>
        !this.#fill(row) && this.#fetched.get(row.id)?.asked !== row._seq,
    );
    if (!next) return false;
    try {
      const row = await fetchContent(this.#db, this.#conversation, next.id);
      this.#fetched.set(next.id, { asked: next._seq, row });
    } catch (error) {
      if (!Object(error).retryable) throw error;
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
    return true;
  }

  #fill(row: MessageRow): MessageRow | undefined {
    if (row.parts !== null && row.text !== null) return row;
    const content = this.#fetched.get(row.id)?.row;
    if (!content || !hasSameContent(row, content)) return;
    // A pending write may have set some of the columns.
    const values = CONTENT.map((name) => [name, row[name] ?? content[name]]);
    const filled = { ...row, ...Object.fromEntries(values) };
    if (isPending(row)) pendingRows().add(filled);
    return filled;
  }
}

/** Appending chunks changes `_seq`, but not the content. A retry can add tool results. */
function hasSameContent(a: MessageRow, b: MessageRow): boolean {
  return (
    String(a._seq) === String(b._seq) ||
    (isUnfinished(a) &&
      isUnfinished(b) &&
      a.request_id === b.request_id &&
      (a.attempt_id === b.attempt_id ||
        Math.max(attemptOf(a), attemptOf(b)) <= 1))
  );
}

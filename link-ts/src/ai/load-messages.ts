// Reads the newest messages of a conversation once, for a server-rendered page or for a prompt.

import type { UIMessage } from "ai";
import type { Queries } from "kalam-link";
import { ChatFiles, mapFiles } from "./files.js";
import { withJsonText } from "./json-columns.js";
import { CONTENT_BYTES, fetchContent, unlessLarge } from "./large-rows.js";
import { MESSAGES, type MessageRow, PAGE_SIZE, toMessage } from "./rows.js";

/** The content that is loaded at most, without files. It is the default limit of a query's result. */
const BYTES_MAX = 64 * 2 ** 20;
/** The rows that one query reads at most. The more it reads, the more of them count as large and need their own request. */
const QUERY_ROWS_MAX = 200;
const POSITION_MAX = 2n ** 63n - 1n;

/**
 * Returns the messages among a conversation's newest `limit` rows, oldest first, as initial `messages` for `useChat`. Stored
 * files have signed links. The output of a running attempt is left out. `limit` defaults to 50, like the transport's `pageSize`.
 *
 * @example
 * ```ts
 * const messages = await loadMessages(client.as("ada"), "first");
 * ```
 */
export async function loadMessages(
  db: Queries,
  id: string,
  { limit = PAGE_SIZE }: { limit?: number } = {},
): Promise<UIMessage[]> {
  const { rows } = await loadRows(
    db,
    { conversation_id: id, position: POSITION_MAX },
    limit,
  );
  const files = new ChatFiles(db, id);
  return Promise.all(
    rows
      .map(toMessage)
      .filter(({ parts }) => parts.length > 0)
      .map((message) =>
        mapFiles(message, async (part) => files.known(await files.link(part))),
      ),
  );
}

/** Returns up to `limit` rows that end with `last`, or fewer if they are too large. With `isPartial`, there may be older rows. */
export async function loadRows(
  db: Queries,
  last: Pick<MessageRow, "conversation_id" | "position">,
  limit: number,
  options = {},
) {
  const rows: MessageRow[] = [];
  let bytes = 0;
  let oldest: MessageRow | undefined;
  while (rows.length < limit) {
    const count = Math.min(limit - rows.length, QUERY_ROWS_MAX);
    // An application that sets positions itself may repeat one.
    const result = await db.query(
      `SELECT id, position, role, ${unlessLarge(count, ["parts", "metadata"])}, ${CONTENT_BYTES} AS bytes FROM ${MESSAGES}
       WHERE conversation_id = $1 AND position <= $2 ${oldest ? "AND (position < $2 OR id < $4)" : ""}
       ORDER BY position DESC, id DESC LIMIT $3`,
      [
        last.conversation_id,
        (oldest ?? last).position,
        count,
        ...(oldest ? [oldest.id] : []),
      ],
      options,
    );
    const page = result.rows<MessageRow>().map(withJsonText);
    for (const one of page) {
      bytes += Number(one.bytes);
      if (bytes > BYTES_MAX) return { rows, isPartial: true };
      const content =
        one.parts === null
          ? await fetchContent(db, last.conversation_id, one.id, options)
          : one;
      if (content) rows.unshift({ ...one, ...content });
    }
    if (page.length < count) break;
    oldest = page.at(-1);
  }
  return { rows, isPartial: rows.length >= limit };
}

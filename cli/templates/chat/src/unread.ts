// Unread counts. The server keeps them up to date, so no worker has to write a counter for each member.
import { useKalam, useLiveQuery } from "kalam-link/react";
import { useEffect } from "react";

// Row-level security limits the count to the user's rooms, and leaves out other users' drafts and deleted messages.
const UNREAD = `SELECT m.room, count(*) AS unread
  FROM chat_app.messages m LEFT JOIN chat_app.read_markers r ON r.room = m.room
  WHERE m.id > COALESCE(r.last_read, 0) AND m.author <> CURRENT_USER()
  GROUP BY m.room`;

// The marker only advances, even if the user's tabs write it out of order.
const MARK_READ = `INSERT INTO chat_app.read_markers (room, last_read) VALUES ($1, $2)
  ON CONFLICT (room) DO UPDATE SET last_read = excluded.last_read WHERE read_markers.last_read < excluded.last_read`;

/** Returns the number of unread messages in each room that has any. */
export function useUnreadCounts(): Map<string, bigint> {
  const { rows } = useLiveQuery(UNREAD);
  return new Map(rows.map(({ room, unread }) => [room, unread]));
}

/** Marks a room as read up to the message `id`. */
export function useMarkRead(room: string, id: bigint | undefined): void {
  const client = useKalam();
  useEffect(() => {
    // Errors are ignored, because the next message or visit writes the marker again.
    if (id !== undefined) client.query(MARK_READ, [room, id]).catch(() => {});
  }, [client, room, id]);
}

// Display names. They have their own live query, so that the message list stays a simple query. The server then sends
// every chunk of a streamed reply, and does not re-execute a join for each chunk.
import { useLiveQuery } from "kalam-link/react";

const DISPLAY_NAMES = `SELECT m.name, p.display_name
  FROM chat_app.members m JOIN chat_app.profiles p ON p.name = m.name
  WHERE m.room = $1`;

/** Returns a function that finds a member's display name. It returns the user name of anyone without a profile. */
export function useDisplayNames(room: string): (user: string) => string {
  const { rows } = useLiveQuery(DISPLAY_NAMES, [room]);
  const names = new Map(rows.map((row) => [row.name, row.display_name]));
  return (user) => names.get(user) ?? user;
}

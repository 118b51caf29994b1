// Display names. They have their own live query, so that the message list stays a simple query. The server then sends
// every chunk of a streamed reply, and does not re-execute a join for each chunk.
import { useLiveQuery } from "kalam-link/react";
import type { Profiles } from "./schema";

const DISPLAY_NAMES = `SELECT m.name, p.display_name
  FROM chat_app.members m JOIN chat_app.profiles p ON p.name = m.name
  WHERE m.room = $1`;

/** Returns the display names of a room's members, by user name. A member without a profile is left out. */
export function useDisplayNames(room: string): Map<string, string> {
  const { rows } = useLiveQuery<Profiles>(DISPLAY_NAMES, [room]);
  return new Map(rows.map(({ name, display_name }) => [name, display_name]));
}

import type { RowOf } from "kalam-link";
import { useLiveQuery } from "kalam-link/react";
import { type ReactNode, useState } from "react";
import { useDisplayNames } from "./display-names";

// `highlights` is a JSON array of [start, end] pairs.
const HITS = `SELECT id, author, body, text_highlights(body, $2, 'english') AS highlights
  FROM text_search('chat_app.messages', 'body', $2)
  WHERE room = $1 AND NOT is_draft AND deleted_at IS NULL ORDER BY _score DESC LIMIT 10`;

/** Searches the room's messages as the user types. */
export function Search({ room }: { room: string }): ReactNode {
  const [text, setText] = useState("");
  return (
    <div className="search">
      <input
        type="search"
        aria-label="Search this room"
        placeholder="Search this room"
        value={text}
        onChange={(event) => setText(event.target.value)}
      />
      {text.trim() !== "" && <Hits room={room} query={`${text}*`} />}
    </div>
  );
}

function Hits({ room, query }: { room: string; query: string }): ReactNode {
  const { rows, status, error } = useLiveQuery(HITS, [room, query]);
  const nameOf = useDisplayNames(room);
  if (error) return <p role="alert">{error.message}</p>;
  if (status === "live" && rows.length === 0) return <p>No messages found</p>;
  return rows.map((hit) => (
    <p key={String(hit.id)}>
      <strong>{nameOf(hit.author)}</strong> {highlighted(hit)}
    </p>
  ));
}

function highlighted({ body, highlights }: RowOf<typeof HITS>): ReactNode[] {
  // The offsets count code points, whereas the indexes of a string count UTF-16 units.
  const characters = Array.from(body);
  const offsets = [0, ...((highlights ?? []) as number[][]).flat()];
  return offsets.map((start, index) => {
    const part = characters.slice(start, offsets[index + 1]).join("");
    return index % 2 === 1 ? <mark key={start}>{part}</mark> : part;
  });
}

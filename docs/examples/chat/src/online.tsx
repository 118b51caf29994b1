import { useKalam, useLiveQuery } from "kalam-link/react";
import { useEffect } from "react";
import type { Online as Visitor } from "./schema";

/** Who is in the room. The server deletes the row of a page that is closed or loses its connection. */
export function Online({ room }: { room: string }) {
  const client = useKalam();
  useEffect(() => {
    const here = client.presence("chat_app.online", { room });
    return () => here.close();
  }, [client, room]);
  // The assistant is in every room.
  const { rows } = useLiveQuery<Visitor>(
    "SELECT name FROM chat_app.online WHERE room = ANY($1) ORDER BY name",
    [[room, "*"]],
  );
  const names = new Set(rows.map(({ name }) => name));
  return <p className="online">Here: {[...names].join(", ")}</p>;
}

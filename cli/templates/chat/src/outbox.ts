// Sends messages through the outbox, which stores them on the device until the server has them.
import type { FileInfo } from "kalam-link";
import type { Outbox, RejectedWrite } from "kalam-link/offline";
import { useKalam } from "kalam-link/react";
import { useEffect, useState, useSyncExternalStore } from "react";

// `outbox.insert` needs the whole primary key, but the server assigns `id`, which orders the messages.
const SEND =
  "INSERT INTO chat_app.messages (room, client_id, body, attachment) VALUES ($1, $2, $3, $4)";

/** A message that is pending or was rejected. */
export interface Unsent {
  writeId: string;
  room: string;
  clientId: string;
  body: string;
  attachment: FileInfo | null;
  failure: string | undefined;
}

export function sendMessage(
  outbox: Outbox,
  room: string,
  body: string,
  attachment?: FileInfo,
): Promise<unknown> {
  return outbox.transaction([
    [SEND, [room, crypto.randomUUID(), body, attachment]],
  ]);
}

/** Returns the unsent messages of all of the user's tabs. */
export function useUnsent(outbox: Outbox): Unsent[] {
  const pending = useSyncExternalStore(outbox.onChange, () => outbox.pending);
  const rejected = useSyncExternalStore(outbox.onChange, () => outbox.rejected);
  // A write can commit before the live queries have its row, so it stays listed until they have caught up.
  const client = useKalam();
  const [arriving, setArriving] = useState(pending);
  useEffect(() => {
    const leaving = new AbortController();
    setArriving((earlier) => [...new Set([...earlier, ...pending])]);
    client.sync({ signal: leaving.signal }).then(
      () => setArriving(pending),
      () => {},
    );
    return () => leaving.abort();
  }, [client, pending]);
  const writes = new Map(
    [...arriving, ...pending, ...rejected].map((write) => [write.id, write]),
  );
  return [...writes.values()].map((write) => {
    const [room, clientId, body, attachment] = write.params as [
      string,
      string,
      string,
      string | null,
    ];
    const failure = (write as Partial<RejectedWrite>).error?.message;
    return {
      writeId: write.id,
      room,
      clientId,
      body,
      attachment: JSON.parse(attachment ?? "null"),
      failure,
    };
  });
}

// Creating, joining and leaving rooms. The policies in migrations/0002_policies.sql allow only these operations.
import type { KalamClient } from "kalam-link";
import type { Rooms } from "./schema";

const JOIN = "INSERT INTO chat_app.members (room) VALUES ($1)";
const FORGET_INVITATION =
  "DELETE FROM chat_app.invitations WHERE room = $1 AND guest = CURRENT_USER()";

/** Creates a room and returns its id. */
export async function createRoom(client: KalamClient, name: string) {
  const id = crypto.randomUUID();
  await client.transaction([
    ["INSERT INTO chat_app.rooms (id, name) VALUES ($1, $2)", [id, name]],
    [JOIN, [id]],
  ]);
  return id;
}

export function invite(client: KalamClient, room: Rooms, guest: string) {
  return client.query(
    "INSERT INTO chat_app.invitations (room, guest, room_name) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING",
    [room.id, guest, room.name],
  );
}

export function accept(client: KalamClient, room: string) {
  return client.transaction([
    [JOIN, [room]],
    [FORGET_INVITATION, [room]],
  ]);
}

export function decline(client: KalamClient, room: string) {
  return client.query(FORGET_INVITATION, [room]);
}

/** Leaves a room. An owner also gives up ownership, and then needs an invitation to rejoin. */
export function leave(client: KalamClient, room: string) {
  return client.transaction([
    ["UPDATE chat_app.rooms SET owner = NULL WHERE id = $1", [room]],
    [
      "DELETE FROM chat_app.members WHERE room = $1 AND name = CURRENT_USER()",
      [room],
    ],
  ]);
}

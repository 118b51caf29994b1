// Creating, joining and leaving rooms. The migrations' policies and grants allow only these operations.
import type { KalamClient } from "kalam-link";
import type { Rooms } from "./schema";

/** Creates a room and returns its id. */
export async function createRoom(client: KalamClient, name: string) {
  const id = crypto.randomUUID();
  await client.transaction([
    ["INSERT INTO chat_app.rooms (id, name) VALUES ($1, $2)", [id, name]],
    ["INSERT INTO chat_app.members (room) VALUES ($1)", [id]],
  ]);
  return id;
}

/** Invites a user name or an email address. */
export function invite(client: KalamClient, room: Rooms, guest: string) {
  return client.query(
    "INSERT INTO chat_app.invitations (room, guest, room_name) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING",
    [room.id, guest.includes("@") ? guest.toLowerCase() : guest, room.name],
  );
}

export function accept(client: KalamClient, room: string) {
  return client.call("chat_app.accept_invitation", { room_id: room });
}

export function decline(client: KalamClient, room: string, guest: string) {
  return client.delete("chat_app.invitations", { room, guest });
}

/** Removes a member, who then needs a new invitation to rejoin. Only the owner can remove other members. */
export function remove(client: KalamClient, room: string, name: string) {
  return client.delete("chat_app.members", { room, name });
}

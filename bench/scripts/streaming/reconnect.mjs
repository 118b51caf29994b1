// Reports the bytes of the messages that a quiet room's subscriber receives from a lost connection until the room's next row.
import { deepStrictEqual } from "node:assert";
import { Auth, createClient } from "kalam-link";
import { WebSocket } from "ws";
import { receive, respond, settings, until } from "./model.mjs";

const ROOM_ROWS = 50;
const ROWS_PER_INSERT = 500;

let [socket, bytes, lastId] = [undefined, 0, 0];

class CountingSocket extends WebSocket {
  constructor(...parameters) {
    super(...parameters);
    socket = this;
    this.on("message", (data) => {
      bytes += data.byteLength;
    });
  }
}

const options = { url: settings.urls, auth: Auth.jwt(settings.token) };
const writer = createClient(options).as("user0");
const client = createClient({
  ...options,
  WebSocket: CountingSocket,
}).connectAs("user0");

async function insert(room, count) {
  const ids = Array.from({ length: count }, () => ++lastId);
  const rows = ids.map((id) => `(${room}, ${id}, 'message ${id}')`);
  await writer.query(`INSERT INTO messages VALUES ${rows}`);
  return ids;
}

const inserts = await receive();
const expected = await insert(0, ROOM_ROWS);
const live = client.live("SELECT * FROM messages WHERE room = 0");
await live.ready();

async function measure(beforeLoss) {
  for (let left = inserts; left > 0; left -= ROWS_PER_INSERT)
    await insert(left, Math.min(left, ROWS_PER_INSERT));
  await beforeLoss?.();
  bytes = 0;
  await new Promise((resolve) => {
    client.onConnect(resolve);
    socket.terminate();
  });
  expected.push(...(await insert(0, 1)));
  await until(live, (rows) => rows.some(({ id }) => id === lastId));
  deepStrictEqual(
    live.rows.map(({ id }) => id).sort((a, b) => a - b),
    expected,
  );
  return bytes;
}

respond({
  "bytes, directly after the inserts": await measure(),
  "bytes, after sync()": await measure(() => client.sync()),
});

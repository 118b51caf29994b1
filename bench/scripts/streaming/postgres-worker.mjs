// Appends each answer to a row in PostgreSQL, and sends the new text to its WebSocket through LISTEN and NOTIFY.
// The worker and the WebSocket server share a process, and the statement is prepared.
import { rmSync } from "node:fs";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import pg from "pg";
import { WebSocketServer } from "ws";
import { settings, work } from "./model.mjs";

const PAUSE_MS = 50;
const APPEND = {
  name: "append",
  text: `WITH appended AS (UPDATE turns SET answer = answer || $2 WHERE id = $1 RETURNING id)
    SELECT pg_notify('turns', id || ':' || $2) FROM appended`,
};

const pool = new pg.Pool({ connectionString: settings.postgres, max: 32 });
await pool.query(`CREATE SCHEMA IF NOT EXISTS app; DROP TABLE IF EXISTS turns; CREATE TABLE turns (id INT PRIMARY KEY, answer TEXT);
  INSERT INTO turns SELECT n, '' FROM generate_series(0, ${settings.answers}) n`);
await Promise.all(
  Array.from({ length: 32 }, () => pool.query("SELECT pg_sleep(0.1)")),
);

const sockets = new Map();
rmSync(settings.socket, { force: true });
new WebSocketServer({ server: createServer().listen(settings.socket) }).on(
  "connection",
  (socket, { url }) => sockets.set(url.slice(1), socket),
);
const listener = new pg.Client(settings.postgres);
await listener.connect();
await listener.query("LISTEN turns");
listener.on("notification", ({ payload }) => {
  const [id, text] = payload.split(":");
  sockets.get(id).send(text);
});

await work(async (id, tokens) => {
  let unwritten = "";
  let writing;
  const catchUp = async () => {
    while (unwritten) {
      const values = [id, unwritten];
      unwritten = "";
      await pool.query({ ...APPEND, values });
      await sleep(PAUSE_MS);
    }
    writing = undefined;
  };
  for await (const token of tokens) {
    unwritten += token;
    writing ??= catchUp();
  }
  await writing;
});

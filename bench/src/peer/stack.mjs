// The `stack` peer of `kalam bench`: a typical chat backend built on Node, PostgreSQL and ws.
// It uses prepared statements, connection pools and TCP_NODELAY, and pushes rows with LISTEN and NOTIFY.
//
//   npm install pg ws
//   kalam bench stack-script > stack.mjs
//   DATABASE_URL=postgres://postgres@127.0.0.1/postgres PORT=3000 node stack.mjs
//
// All data is stored in the schema `kalam_bench_stack`, which is emptied on every start.
import { createServer } from "node:http";
import pg from "pg";
import { WebSocketServer } from "ws";

const connectionString =
  process.env.DATABASE_URL ?? "postgres://postgres@127.0.0.1/postgres";
const port = Number(process.env.PORT ?? 3000);
const connections = Number(process.env.POOL ?? 32);
const schema = "kalam_bench_stack";
const columns =
  "id BIGINT, conversation_id BIGINT, author TEXT, body TEXT, created_at TIMESTAMPTZ DEFAULT now()";

const pool = (commit) =>
  new pg.Pool({
    connectionString,
    max: connections,
    options: `-c search_path=${schema} -c synchronous_commit=${commit}`,
  });
const relaxed = pool("off");
const durable = pool("on");

const admin = new pg.Client({ connectionString });
await admin.connect();
await admin.query(
  `DROP SCHEMA IF EXISTS ${schema} CASCADE; CREATE SCHEMA ${schema};
   CREATE TABLE ${schema}.messages (${columns}, PRIMARY KEY (id));
   CREATE TABLE ${schema}.big (${columns}, PRIMARY KEY (id));
   CREATE TABLE ${schema}.chat (${columns}, PRIMARY KEY (conversation_id, id));
   CREATE TABLE ${schema}.feed (${columns}, PRIMARY KEY (conversation_id, id));`,
);

const insert = (table) => ({
  name: `insert-${table}`,
  text: `INSERT INTO ${table} (id, conversation_id, author, body) VALUES ($1, $2, $3, $4)`,
});
const page = (table) => ({
  name: `page-${table}`,
  text: `SELECT * FROM ${table} WHERE conversation_id = $1 ORDER BY id DESC LIMIT 50`,
});
const statements = {
  messages: insert("messages"),
  big: insert("big"),
  feed: {
    name: "feed",
    text: `WITH row AS (INSERT INTO feed (id, conversation_id, author, body) VALUES ($1, $2, $3, $4) RETURNING *)
           SELECT pg_notify('feed', row_to_json(row)::text) FROM row`,
  },
  get: { name: "get", text: "SELECT * FROM big WHERE id = $1" },
  chatPage: page("chat"),
  feedPage: page("feed"),
  update: { name: "update", text: "UPDATE big SET body = $2 WHERE id = $1" },
  range: {
    name: "range",
    text: "UPDATE big SET author = $3 WHERE id >= $1 AND id < $2",
  },
  remove: { name: "remove", text: "DELETE FROM big WHERE id = $1" },
};

const run = (db, statement, values) => db.query({ ...statement, values });
const rowOf = ({ id, conversation_id, author, body }) => [
  id,
  conversation_id,
  author,
  body,
];

async function fill({ rows, conversations, body }) {
  await relaxed.query("TRUNCATE big, chat, messages, feed");
  for (const [table, parts] of [
    ["big", 100],
    ["chat", conversations],
  ]) {
    await relaxed.query(
      `INSERT INTO ${table} (id, conversation_id, author, body)
       SELECT n, n % $3::bigint, 'author-' || n % 50, $2 FROM generate_series(0, $1::bigint - 1) n`,
      [rows, body, parts],
    );
    await relaxed.query(`VACUUM ANALYZE ${table}`);
  }
  const { rows: found } = await admin.query("SELECT pg_backend_pid() AS pid");
  return { node: process.pid, backend: found[0].pid };
}

// The application queries and their tables, with the same SQL as for KalamDB. `kalam bench stack-script` fills in this
// list.
const everyday = [];
const everydayOf = (name) => everyday.find(({ scenario }) => scenario === name);

async function setUp({ tables, fill, reads }, { last, groups }) {
  const rows = fill
    .replace("{first}", 0)
    .replace("{last}", BigInt(last))
    .replaceAll("{groups}", BigInt(groups));
  for (const text of [...tables, rows, `VACUUM ANALYZE ${reads}`])
    await relaxed.query(text);
  return {};
}

// Sockets, keyed by the conversation that they subscribe to. One key stands for all conversations.
const everything = "everything";
const subscribers = new Map();

// Handles a request and returns the response body. The last path segment may be an id.
async function handleRequest(method, url, body) {
  const [, table, id, ...values] = url.pathname.split("/");
  switch (`${method} ${table}`) {
    case "GET health":
      return {};
    case "POST fill":
      return fill(body);
    case "POST everyday":
      return setUp(everydayOf(id), body);
    case "GET everyday": {
      const statement = { name: id, text: everydayOf(id).sql };
      return (await run(relaxed, statement, values)).rows;
    }
    case "POST messages": {
      const db =
        url.searchParams.get("durability") === "sync" ? durable : relaxed;
      await run(db, statements.messages, rowOf(body));
      return { changed: 1 };
    }
    case "POST feed":
      await run(relaxed, statements.feed, rowOf(body));
      return { changed: 1 };
    case "POST big":
      await run(relaxed, statements.big, rowOf(body));
      return { changed: 1 };
    case "GET big": {
      const { rows } = await run(relaxed, statements.get, [id]);
      return rows[0];
    }
    case "GET chat": {
      const { rows } = await run(relaxed, statements.chatPage, [id]);
      return rows;
    }
    case "GET feed": {
      const { rows } = await run(relaxed, statements.feedPage, [id]);
      return rows;
    }
    case "PATCH big": {
      const { searchParams } = url;
      const { rowCount } = id
        ? await run(relaxed, statements.update, [id, body.body])
        : await run(relaxed, statements.range, [
            searchParams.get("from"),
            searchParams.get("to"),
            body.author,
          ]);
      return { changed: rowCount };
    }
    case "DELETE big": {
      const { rowCount } = await run(relaxed, statements.remove, [id]);
      return { changed: rowCount };
    }
    default:
      return undefined;
  }
}

async function bodyOf(request) {
  const parts = [];
  for await (const part of request) parts.push(part);
  const bytes = Buffer.concat(parts);
  return bytes.length ? JSON.parse(bytes) : undefined;
}

const server = createServer(async (request, response) => {
  const send = (status, value) => {
    const text = JSON.stringify(value);
    response.writeHead(status, {
      "content-type": "application/json",
      "content-length": Buffer.byteLength(text),
    });
    response.end(text);
  };
  try {
    const url = new URL(request.url, "http://localhost");
    const value = await handleRequest(
      request.method,
      url,
      await bodyOf(request),
    );
    if (value === undefined) send(404, { error: "not found" });
    else send(200, value);
  } catch (error) {
    send(500, { error: String(error) });
  }
});
server.on("connection", (socket) => socket.setNoDelay(true));

// A socket subscribes to a conversation, and then receives each new row of that conversation.
new WebSocketServer({ server, perMessageDeflate: false }).on(
  "connection",
  (socket) => {
    socket.send('{"type":"auth_success","user":"anybody"}');
    socket.on("message", (message) => {
      const { conversation = everything } = JSON.parse(message);
      if (!subscribers.has(conversation))
        subscribers.set(conversation, new Set());
      const readers = subscribers.get(conversation);
      readers.add(socket);
      socket.on("close", () => readers.delete(socket));
      socket.send(
        '{"type":"subscription_ack","subscription_id":"feed","batch_control":{"batch_num":0,"has_more":false,"status":"ready"}}',
      );
    });
  },
);

const listener = new pg.Client({ connectionString });
await listener.connect();
await listener.query("LISTEN feed");
listener.on("notification", ({ payload }) => {
  const change = `{"type":"change","subscription_id":"feed","change_type":"insert","rows":[${payload}]}`;
  const { conversation_id } = JSON.parse(payload);
  for (const read of [everything, conversation_id])
    for (const socket of subscribers.get(read) ?? []) socket.send(change);
});

server.listen(port, "127.0.0.1", () => {
  console.log(`stack: http://127.0.0.1:${port}`);
});

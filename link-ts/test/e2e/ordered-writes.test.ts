// A client's writes commit in the order of their calls, and `sync` waits until its live queries show them.
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { Auth, createClient } from "../../dist/node.js";
import { clientFactories } from "../support/clients.js";
import { TestCluster } from "../support/cluster.js";
import { byForm } from "../support/form.js";
import { TestServer, until } from "../support/server.js";

let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell(
    "-c",
    "CREATE NAMESPACE app; CREATE TABLE app.notes (id INT PRIMARY KEY, body TEXT, day DATE)",
  );
});

afterAll(() => server.dispose());

const { connect, proxiedClient } = clientFactories(() => server);

const APPEND = "UPDATE notes SET body = body || $2 WHERE id = $1";
const LETTERS = [..."abcdefghijklmnopqrstuvwxyz"];

async function bodyOf(id: number): Promise<unknown> {
  return (
    await connect().queryOne("SELECT body FROM notes WHERE id = $1", [id])
  )?.body;
}

/** Returns a `fetch` that records the paths of SQL requests. `respond` can take the place of the server. */
function recording(
  respond: (path: string) => Promise<Response | undefined> = async () =>
    undefined,
) {
  const paths: string[] = [];
  const fetch: typeof globalThis.fetch = async (url, init) => {
    const path = String(url).split("/").at(-1) as string;
    if (["sql", "writes"].includes(path)) paths.push(path);
    return (await respond(path)) ?? globalThis.fetch(url, init);
  };
  return { paths, fetch };
}

test("unawaited updates of one row keep their order through a network with jitter", async () => {
  const { remote, proxy } = await proxiedClient();
  proxy.jitterMs = 15;
  const writes: Promise<unknown>[] = [
    remote.insert("notes", { id: 1, body: "" }),
  ];
  for (const [index, letter] of LETTERS.entries()) {
    const statement = [APPEND, [1, letter]] as const;
    writes.push(
      index % 3 ? remote.query(...statement) : remote.transaction([statement]),
    );
    if (index % 4 === 0) await new Promise((resolve) => setTimeout(resolve, 5));
  }
  await Promise.all(writes);
  expect(await bodyOf(1)).toBe(LETTERS.join(""));
});

test("waiting writes share a request, and each has its own outcome and the values of its call", async () => {
  const { paths, fetch } = recording();
  const client = connect({ fetch });
  const row = { id: 0, body: "x" };
  const writes = [10, 11, 10, 12].map((id) =>
    client.insert("notes", Object.assign(row, { id })),
  );
  writes.push(
    client.insert("notes", { id: 13, body: "\ud83d" }),
    client.insert("notes", []),
  );
  const outcomes = writes.map((write) =>
    write.then(
      (rows) => rows[0]?.id,
      ({ code }) => code,
    ),
  );
  expect(await Promise.all(outcomes)).toEqual([
    10,
    11,
    "CONSTRAINT_VIOLATION",
    12,
    "INVALID_PARAMETER",
    undefined,
  ]);
  expect(paths).toEqual(["writes"]);
});

test("reads and unordered writes pass a slow write, and an aborted write is not sent", async () => {
  let release = () => {};
  const released = new Promise<undefined>((resolve) => {
    release = () => resolve(undefined);
  });
  const { paths, fetch } = recording(async (path) =>
    path === "writes" ? released : undefined,
  );
  const client = connect({ fetch });
  const slow = client.insert("notes", { id: 20, body: "" });
  await until(() => paths.length === 1, "the first request");
  const abort = new AbortController();
  const aborted = client.query(APPEND, [20, "a"], { signal: abort.signal });
  const last = client.query(APPEND, [20, "b"]);
  await client.insert("notes", { id: 21 }, { ordered: false });
  expect(
    (await client.query("SELECT id FROM notes WHERE id IN (20, 21)")).rows(),
  ).toEqual([{ id: 21 }]);
  abort.abort();
  await expect(aborted).rejects.toMatchObject({ name: "AbortError" });
  release();
  await Promise.all([slow, last]);
  expect(await bodyOf(20)).toBe("b");
});

test("the writes behind a failed one are not all sent again for each failure", async () => {
  let sent = 0;
  const error = { code: "RATE_LIMIT_EXCEEDED", message: "" };
  const fetch: typeof globalThis.fetch = async (_, init) => {
    sent += JSON.parse(String(init?.body)).writes.length;
    return Response.json(
      { outcomes: [{ status: "retry", results: [], error }], error },
      { status: 429 },
    );
  };
  const client = connect({ fetch, auth: Auth.jwt("token") });
  const writes = LETTERS.map((letter) =>
    client.query(APPEND, [1, letter]).catch(({ code }) => code),
  );
  expect(await Promise.all(writes)).toEqual(LETTERS.map(() => error.code));
  expect(sent).toBeLessThan(2 * LETTERS.length);
});

test("a row from a live query can be written back, with a Date in a DATE column", async () => {
  const client = connect();
  const live = client.live("SELECT * FROM notes WHERE id = 40");
  await live.ready();
  await client.insert(
    "notes",
    { id: 40, day: new Date("2024-02-29") },
    { sync: true },
  );
  const [row] = live.rows;
  expect(row).toHaveProperty("_seq");
  await client.insert("notes", { ...row, id: 41 });
  expect(
    await client.update(
      "notes",
      { id: 40, _seq: row?._seq },
      { ...row, day: new Date("1969-12-31") },
    ),
  ).toBe(1);
  expect(
    await client.update(
      "notes",
      { id: 40, _seq: row?._seq },
      { body: "stale" },
    ),
  ).toBe(0);
  const days = await client.query(
    "SELECT day::TEXT AS day FROM notes WHERE id IN (40, 41) ORDER BY id",
  );
  expect(days.rows()).toEqual([{ day: "1969-12-31" }, { day: "2024-02-29" }]);
});

test("sync waits through a reconnect", async () => {
  const { remote, setOffline } = await proxiedClient();
  const live = remote.live("SELECT id FROM notes WHERE id = 50");
  await live.ready();
  setOffline(true);
  await connect().insert("notes", { id: 50 });
  const synced = remote.sync();
  await expect(
    remote.sync({ signal: AbortSignal.timeout(50) }),
  ).rejects.toMatchObject({ name: "TimeoutError" });
  setOffline(false);
  await synced;
  expect(live.rows).toMatchObject([{ id: 50 }]);
});

test("after sync, no filter, window or join is stale on a split cluster", {
  timeout: 600_000,
}, async () => {
  const cluster = new TestCluster({ KALAMDB_CLUSTER_INITIAL_GROUPS: "2" });
  onTestFinished(() => cluster.dispose());
  await cluster.start();
  const leader = await cluster.leader();
  leader.shell(
    "-c",
    "CREATE USER TABLE own (id INT PRIMARY KEY, n INT); CREATE SHARED TABLE common (id INT PRIMARY KEY, n INT)",
  );
  const url = cluster.urlsFrom(leader).reverse();
  const client = createClient({
    url,
    auth: Auth.basic(leader.user, leader.password),
  });
  onTestFinished(() => client.disconnect());
  const [own, common] = [
    [0, 0, 0, 0],
    [0, 0, 0, 0],
  ];
  for (const table of ["own", "common"])
    await client.insert(
      table,
      own.map((n, id) => ({ id, n })),
    );
  const queries = [
    "SELECT id, n FROM own WHERE n % 3 = 0 ORDER BY id",
    "SELECT id, n FROM common ORDER BY n, id LIMIT 1",
    "SELECT own.id, own.n + common.n AS n FROM own JOIN common ON common.id = own.id ORDER BY own.id",
  ].map((sql) => client.live(sql));
  await Promise.all(queries.map((query) => query.ready()));
  for (let n = 1; n <= byForm(60, 1_000); n += 1) {
    const id = (n >> 1) % 4;
    (n % 2 ? own : common)[id] = n;
    await client.update(
      n % 2 ? "own" : "common",
      { id },
      { n },
      { sync: true },
    );
    const lowest = Math.min(...common);
    expect(
      queries.map(({ rows }) => rows.map(({ id, n }) => [id, Number(n)])),
    ).toEqual([
      [...own.entries()].filter(([, n]) => n % 3 === 0),
      [[common.indexOf(lowest), lowest]],
      own.map((n, id) => [id, n + (common[id] as number)]),
    ]);
  }
});

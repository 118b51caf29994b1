// Tests topic consumers against a real server.
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { format } from "node:util";
import {
  afterAll,
  beforeAll,
  beforeEach,
  expect,
  onTestFinished,
  test,
  vi,
} from "vitest";
import { WebSocket } from "ws";
import {
  Auth,
  type ClientOptions,
  type ConsumeOptions,
  createClient,
  type KalamClient,
  PermanentError,
  RetryError,
  type SocketConstructor,
  type TopicEvent,
  type TopicHandler,
} from "../../dist/node.js";
import { isLong } from "../support/form.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer, until } from "../support/server.js";

interface Note {
  id: number;
}

const PASSWORD = "Secret-123!";
const USERS = Array.from({ length: 8 }, (_, index) => `user${index}`);

let server: TestServer;
let root: KalamClient;
/** The name of the test's table and topic. */
let name = "";
let tests = 0;

beforeAll(async () => {
  server = await TestServer.start();
  root = createClient({
    url: server.url,
    namespace: "app",
    auth: Auth.basic(server.user, server.password),
  });
  await root.query(`CREATE NAMESPACE app;
    CREATE USER agent WITH PASSWORD '${PASSWORD}' ROLE service; GRANT IMPERSONATION TO agent;
    CREATE USER ada WITH PASSWORD '${PASSWORD}';
    ${USERS.map((user) => `CREATE USER ${user} WITH INTERNAL`).join(";")}`);
});

afterAll(() => server.dispose());

beforeEach(async () => {
  tests += 1;
  name = `notes_${tests}`;
  await root.query(`CREATE TABLE ${name} (id INT PRIMARY KEY);
    CREATE TOPIC ${name} PARTITIONS 3; ALTER TOPIC ${name} ADD SOURCE ${name} ON INSERT`);
});

function connect(options: Partial<ClientOptions> = {}): KalamClient {
  const client = createClient({
    url: server.url,
    namespace: "app",
    auth: Auth.basic("agent", PASSWORD),
    reconnect: { delayFirstMs: 20, delayMaxMs: 100 },
    ...options,
  });
  onTestFinished(() => client.disconnect());
  return client;
}

/** A client whose network can fail, and the statements that it has sent over its sockets. */
async function proxiedClient() {
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  onTestFinished(() => proxy.stop());
  const sent: string[] = [];
  class RecordingSocket extends WebSocket {
    override send(text: string): void {
      sent.push(JSON.parse(text).sql ?? "");
      super.send(text);
    }
  }
  const remote = connect({
    url: proxy.url,
    WebSocket: RecordingSocket as unknown as SocketConstructor,
  });
  const count = (verb: string) =>
    sent.filter((sql) => sql.startsWith(verb)).length;
  return { remote, proxy, sent, count };
}

/** Starts a consumer and returns a function that stops it. */
function startConsumer<T = Note>(
  handler: TopicHandler<T>,
  options: Partial<ConsumeOptions<T>> = {},
  client = connect(),
) {
  const stopping = new AbortController();
  const working = client.consume(
    name,
    { group: "g", signal: stopping.signal, ...options },
    handler,
  );
  return () => {
    stopping.abort();
    return working;
  };
}

const write = (user: string, ...ids: number[]) =>
  root.as(user).insert(
    name,
    ids.map((id) => ({ id })),
  );

const groupHas = (condition: string) =>
  until(
    async () =>
      !!(await root.queryOne(
        `SELECT 1 FROM system.topics WHERE topic_id = 'app.${name}' AND group_id = 'g' AND ${condition}`,
      )),
    condition,
  );

/** A gate that blocks a handler until the test opens it. */
function gate() {
  let open = () => {};
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return { open, opened };
}

test("rows are converted as in queries, even after their table is altered or dropped", async () => {
  const events: TopicEvent[] = [];
  const stop = startConsumer<Record<string, unknown>>((event) =>
    events.push(event),
  );
  await write("ada", 1);
  await groupHas("lag = 0");
  await root.query(`ALTER TABLE ${name} ADD COLUMN big BIGINT; ALTER TABLE ${name} ADD COLUMN at TIMESTAMP;
    ALTER TABLE ${name} ADD COLUMN bytes BYTES; ALTER TABLE ${name} ADD COLUMN doc JSON; ALTER TABLE ${name} ADD COLUMN ratio DOUBLE;
    ALTER TOPIC ${name} ADD SOURCE ${name} ON UPDATE WITH (payload = 'diff');
    ALTER TOPIC ${name} ADD SOURCE ${name} ON DELETE WITH (payload = 'key')`);
  const ada = root.as("ada");
  const big = 2n ** 63n - 1n;
  const [stored] = await ada.insert(name, {
    id: 2,
    big,
    at: "9999-12-31T23:59:59.999999Z",
    bytes: Uint8Array.of(1, 2),
    doc: { a: 1 },
    ratio: 1e18,
  });
  await ada.update(name, { id: 2 }, { big: 7n });
  await ada.delete(name, { id: 2 });
  await groupHas("lag = 0");
  await stop();
  const _seq = expect.any(String);
  expect(events.map(({ op, row, old }) => [op, row, old])).toEqual([
    ["insert", { id: 1, _seq }, undefined],
    ["insert", { ...stored, _seq }, undefined],
    ["update", { id: 2, big: 7n, _seq }, { big }],
    ["delete", { id: 2, _seq }, undefined],
  ]);
  expect(events[1]).toMatchObject({
    user: "ada",
    table: `app.${name}`,
    offset: 1,
    attempt: 1,
    time: expect.any(Date),
  });

  await root.query(`DROP TABLE ${name}`);
  const cells: unknown[] = [];
  const stopLate = startConsumer<{ big?: string }>(
    ({ row }) => cells.push(row.big),
    {
      group: "late",
    },
  );
  await until(() => cells.length === 4, "the messages of a dropped table");
  await stopLate();
  expect(cells[1]).toBe(String(big));
});

test("users are handled concurrently up to the limit, each in order", async () => {
  for (const user of USERS) await write(user, 1, 2, 3, 4, 5);
  const { open, opened } = gate();
  const running = new Set<string>();
  const seen = new Map(USERS.map((user) => [user, [] as number[]]));
  const faults: string[] = [];
  const stop = startConsumer(
    async ({ user, row }) => {
      if (running.has(user) || running.size === 3) faults.push(user);
      if (running.add(user).size === 3) open();
      await opened;
      await new Promise(setImmediate);
      seen.get(user)?.push(row.id);
      running.delete(user);
    },
    { concurrency: 3 },
  );
  await groupHas("lag = 0");
  await stop();
  expect(faults).toEqual([]);
  expect([...seen.values()]).toEqual(USERS.map(() => [1, 2, 3, 4, 5]));
});

test("a message whose handler throws is redelivered before the user's next message", async () => {
  const { remote, sent } = await proxiedClient();
  await write("user0", 1, 2);
  const seen: string[] = [];
  const errors: unknown[] = [];
  const stop = startConsumer(
    ({ row, attempt }) => {
      seen.push(`${row.id} at ${attempt}`);
      if (row.id === 1 && attempt < 3) throw "not yet";
    },
    { onError: (error, { attempt }) => errors.push([error, attempt]) },
    remote,
  );
  await groupHas("lag = 0");
  await stop();
  expect(seen).toEqual(["1 at 1", "1 at 2", "1 at 3", "2 at 1"]);
  expect(errors).toEqual([
    ["not yet", 1],
    ["not yet", 2],
  ]);
  expect(sent.flatMap((sql) => /DELAY \d+/.exec(sql) ?? [])).toEqual([
    "DELAY 1",
    "DELAY 2",
  ]);
});

test("stopping lets handlers finish, acknowledges them, and nacks later messages", async () => {
  const { remote, count } = await proxiedClient();
  await remote.connect();
  await write("user0", 1);
  const { open, opened } = gate();
  const events: TopicEvent<Note>[] = [];
  const stop = startConsumer(
    async (event) => {
      events.push(event);
      await opened;
    },
    {},
    remote,
  );
  await until(
    () => events.length === 1 && count("CONSUME") === 2,
    "a running handler and the next CONSUME",
  );
  const stopped = stop();
  open();
  await stopped;
  expect(
    await root.queryOne(
      `SELECT lag FROM system.topics WHERE topic_id = 'app.${name}'`,
    ),
  ).toEqual({ lag: 0n });
  await write("user1", 2);
  await until(() => count("NACK") === 1, "the nack of the late message");
  await groupHas("lag = 1 AND in_flight = 0");
  expect(events.map(({ signal }) => signal.aborted)).toEqual([false]);
});

test("a lost connection aborts a handler, and the redelivery waits for it to finish", async () => {
  const { remote, proxy } = await proxiedClient();
  await write("user0", 1, 2);
  const { open, opened } = gate();
  const steps: string[] = [];
  const stop = startConsumer(
    async ({ row, signal }) => {
      steps.push(`begin ${row.id}`);
      signal.addEventListener("abort", () => steps.push("abort"));
      await opened;
      steps.push(`end ${row.id}`);
    },
    {},
    remote,
  );
  await until(() => steps.length === 1, "the handler");
  proxy.isRefusing = true;
  proxy.cut();
  await groupHas("in_flight = 0");
  proxy.isRefusing = false;
  await groupHas("in_flight = 1");
  open();
  await groupHas("lag = 0");
  await stop();
  expect(steps).toEqual([
    "begin 1",
    "abort",
    "end 1",
    "begin 1",
    "end 1",
    "begin 2",
    "end 2",
  ]);
});

test("an acknowledgement without a response is resent", async () => {
  const { remote, proxy, count } = await proxiedClient();
  await write("user0", 1);
  proxy.dropResponseWith = "Acknowledged";
  const seen: number[] = [];
  const stop = startConsumer(({ row }) => seen.push(row.id), {}, remote);
  await until(() => count("ACK") === 2, "the second ACK");
  await stop();
  expect(seen).toEqual([1]);
});

test("a late acknowledgement leaves the message of a re-created topic alone", async () => {
  const { remote, sent } = await proxiedClient();
  await write("user0", 1);
  const [late, seen] = [gate(), [] as number[]];
  const stop = startConsumer(
    async ({ row }) => {
      seen.push(row.id);
      await late.opened;
    },
    { concurrency: 1 },
    remote,
  );
  await until(() => seen.length === 1, "the handler");
  await root.query(`DROP TOPIC ${name}; CREATE TOPIC ${name} PARTITIONS 3;
    ALTER TOPIC ${name} ADD SOURCE ${name} ON INSERT`);
  await write("user0", 2);
  // Another worker has the new message, at the same offset, when the old one is acknowledged.
  await root.query(`CONSUME FROM ${name} GROUP 'g' FROM EARLIEST`);
  await groupHas("in_flight = 1");
  late.open();
  await stop();
  expect(
    sent.filter((sql) => /^ACK .* INCARNATION \d+ /.test(sql)),
  ).toHaveLength(1);
  await groupHas("lag = 1");
});

test("a slow handler extends its lease, and is aborted when the lease is lost", {
  timeout: 240_000,
}, async () => {
  vi.useFakeTimers({ toFake: ["setInterval", "clearInterval"] });
  onTestFinished(() => void vi.useRealTimers());
  const { remote, count } = await proxiedClient();
  await write("user0", 1);
  const events: TopicEvent<Note>[] = [];
  const stop = startConsumer(
    async (event) => {
      events.push(event);
      await new Promise((resolve) =>
        event.signal.addEventListener("abort", resolve),
      );
    },
    { concurrency: 1 },
    remote,
  );
  await until(() => events.length === 1, "the handler");
  // The long variant runs beyond the one-minute lease.
  for (let round = 1; round <= 4; round += 1) {
    if (isLong) await sleep(20_000);
    vi.advanceTimersByTime(20_000);
    expect(count("KEEP")).toBe(round);
    await groupHas("in_flight = 1");
  }
  expect(events[0]?.signal.aborted).toBe(false);
  await root.query(`ALTER TOPIC ${name} DROP GROUP 'g'`);
  vi.advanceTimersByTime(20_000);
  await stop();
  expect([events.length, count("ACK"), vi.getTimerCount()]).toEqual([1, 0, 0]);
});

test("consumers lose nothing and keep the order across dropped connections and a server crash", async () => {
  const each = isLong ? 500 : 30;
  const ids = Array.from({ length: each }, (_, index) => index + 1);
  for (const user of USERS) await write(user, ...ids);
  const seen = new Map(USERS.map((user) => [user, [] as number[]]));
  let handled = 0;
  const stops = [];
  for (const { remote, proxy } of [
    await proxiedClient(),
    await proxiedClient(),
  ])
    stops.push(
      startConsumer(
        async ({ user, row }) => {
          seen.get(user)?.push(row.id);
          handled += 1;
          if (handled % 37 === 0) proxy.cut();
          await sleep(1);
        },
        { concurrency: 3 },
        remote,
      ),
    );
  await until(() => handled > each, "some messages");
  await server.stop("SIGKILL");
  await server.start();
  for (const user of USERS)
    await until(() => !!seen.get(user)?.includes(each), `all of ${user}`);
  await groupHas("lag = 0");
  await Promise.all(stops.map((stop) => stop()));
  for (const some of seen.values()) {
    expect([...new Set(some)]).toEqual(ids);
    expect(some).toEqual([...some].sort((a, b) => a - b));
  }
});

test("a consumer continues after being rate limited", async () => {
  const strict = await TestServer.start({
    KALAMDB_SERVER_BEHIND_PROXY: "true",
    KALAMDB_WEBSOCKET_MESSAGES_PER_SECOND: "5",
  });
  onTestFinished(() => strict.dispose());
  strict.shell(
    "-c",
    `CREATE NAMESPACE app; CREATE USER ada WITH INTERNAL; CREATE TABLE app.${name} (id INT PRIMARY KEY);
    CREATE TOPIC app.${name}; ALTER TOPIC app.${name} ADD SOURCE app.${name} ON INSERT;
    EXECUTE AS USER ada (INSERT INTO app.${name} VALUES (1), (2), (3), (4), (5), (6))`,
  );
  const seen: number[] = [];
  const client = connect({
    url: strict.url,
    auth: Auth.basic(strict.user, strict.password),
  });
  const stop = startConsumer(({ row }) => seen.push(row.id), {}, client);
  await until(() => seen.length === 6, "all messages");
  await stop();
  expect(seen).toEqual([1, 2, 3, 4, 5, 6]);
});

test("a group can start at the latest offset, and pauses while its client is disconnected", async () => {
  await write("user0", 1);
  const client = connect();
  const seen: number[] = [];
  const stop = startConsumer(
    ({ row }) => seen.push(row.id),
    { from: "latest" },
    client,
  );
  await groupHas("lag = 0");
  await client.disconnect();
  await write("user0", 2);
  await groupHas("lag = 1 AND in_flight = 0");
  await client.connect();
  await groupHas("lag = 0");
  await client.disconnect();
  await stop();
  expect(seen).toEqual([2]);
});

test("an error that is not retryable stops the consumer", async () => {
  const fails = (
    code: string,
    client: KalamClient,
    topic = name,
    options = {},
  ) =>
    expect(
      client.consume(topic, { group: "g", ...options }, () => {}),
    ).rejects.toMatchObject({ code });
  await fails("NOT_FOUND", connect(), "nothing");
  await fails(
    "PERMISSION_DENIED",
    connect({ auth: Auth.basic("ada", PASSWORD) }),
  );
  await fails(
    "INVALID_CREDENTIALS",
    connect({ auth: Auth.basic("agent", "wrong") }),
  );
  await fails("INVALID_INPUT", connect(), `${name}; SELECT 1`);
  for (const options of [
    { from: "0; SELECT 1" },
    { from: -1 },
    { concurrency: 0 },
    { concurrency: 1.5 },
    { concurrency: 257 },
  ])
    await fails("INVALID_INPUT", connect(), name, options);
  const dropped = fails("NOT_FOUND", connect());
  await groupHas("lag = 0");
  await root.query(`DROP TOPIC ${name}`);
  await dropped;
});

test("a Node process stays alive while it consumes, and exits once stopped", async () => {
  await write("user0", 1);
  const link = new URL("../../dist/node.js", import.meta.url);
  const program = `import { Auth, createClient } from "${link}";
    const client = createClient({ url: "${server.url}", auth: Auth.basic("agent", "${PASSWORD}") });
    // As the first call, this requests a token before the core has loaded.
    for await (const _ of client.connectAs("user0").live("SELECT * FROM app.${name}")) break;
    const stopping = new AbortController();
    await client.consume("app.${name}", { group: "g", signal: stopping.signal }, () => stopping.abort());
    console.log("stopped");`;
  const child = spawnSync(
    process.execPath,
    ["--input-type=module", "-e", program],
    { encoding: "utf8", timeout: 100_000 },
  );
  expect(child).toMatchObject({ status: 0, stdout: "stopped\n" });
});

const failures = async () =>
  (
    await root.query(
      "SELECT error, attempts::INT AS attempts FROM system.failed_messages WHERE topic_id = $1 ORDER BY error",
      [`app.${name}`],
    )
  ).rows();

test("a message fails for good with a PermanentError, or at the attempt limit", async () => {
  await root.query(`ALTER TOPIC ${name} SET MAX_ATTEMPTS 2 FOR GROUP 'g'`);
  await write("ada", 1, 2, 3);
  const seen: number[] = [];
  const handler = ({ row }: TopicEvent<Note>) => {
    seen.push(row.id);
    if (row.id === 1) throw new PermanentError("it's \ud83e over");
    if (row.id === 2) throw "busy";
  };
  const stop = startConsumer(handler, { onError() {} });
  await groupHas("lag = 0");
  await stop();
  expect(seen).toEqual([1, 2, 2, 3]);
  expect(await failures()).toEqual([
    { error: "busy", attempts: 2 },
    { error: "it's  over", attempts: 1 },
  ]);
});

test("a handler chooses its retry delay, and knows its last attempt", async () => {
  await root.query(`ALTER TOPIC ${name} SET MAX_ATTEMPTS 4 FOR GROUP 'g'`);
  await write("ada", 1, 2);
  const { remote, sent, count } = await proxiedClient();
  const delays = [Number.NaN, 0, -5, 9, 0.2, Infinity];
  const seen: unknown[] = [];
  const handler = ({ isLastAttempt }: TopicEvent<Note>) => {
    seen.push(isLastAttempt);
    throw new RetryError("busy", delays.shift() as number);
  };
  const stop = startConsumer(handler, { onError() {} }, remote);
  await until(() => count("NACK") === 5, "the nacks");
  await stop();
  expect(seen).toEqual([false, false, false, true, false, false]);
  expect(sent.flatMap((sql) => /(?<=DELAY ).*/.exec(sql) ?? [])).toEqual([
    "1",
    "0",
    "0",
    "1",
    "3600",
  ]);
  expect(await failures()).toEqual([{ error: "busy", attempts: 4 }]);
});

/** Returns a function that returns the test's output to `console.error`. */
function captureErrorLog() {
  const log = vi.spyOn(console, "error").mockImplementation(() => {});
  onTestFinished(() => log.mockRestore());
  return () => log.mock.calls.map((call) => format(...call)).join();
}

test("a consumer logs why it cannot connect, and keeps trying", async () => {
  await write("ada", 1);
  const logged = captureErrorLog();
  const { remote, proxy } = await proxiedClient();
  proxy.isRefusing = true;
  const stop = startConsumer(() => {}, {}, remote);
  await until(
    () => logged().includes(`the consumer could not reach ${proxy.url}`),
    "the log line",
  );
  proxy.isRefusing = false;
  await groupHas("lag = 0");
  await stop();
});

test("a consumer logs that it does not trust a certificate", async () => {
  const request =
    "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other -keyout -";
  const pem = spawnSync("openssl", request.split(" ")).stdout;
  const untrusted = createServer({ key: pem, cert: pem });
  await once(untrusted.listen(0, "127.0.0.1"), "listening");
  const { port } = untrusted.address() as AddressInfo;
  const remote = createClient({
    url: `https://127.0.0.1:${port}`,
    auth: Auth.basic("root", "unused"),
  });
  onTestFinished(async () => {
    await remote.disconnect();
    untrusted.close();
  });
  const logged = captureErrorLog();
  const stop = startConsumer(() => {}, {}, remote);
  await until(() => logged().includes("could not reach"), "the log line");
  expect(logged()).toMatch(/certificate/i);
  await stop();
});

test("handlers of one user run concurrently by ordering key, until `runWhile` has no rows", async () => {
  await root.query(`ALTER TOPIC ${name} DROP SOURCE ${name} ON INSERT;
    ALTER TOPIC ${name} ADD SOURCE ${name} ON INSERT WITH (ordering_key = 'id')`);
  await write("ada", 1, 2, 3);
  await root.as("ada").delete(name, { id: 1 });
  const signals = new Map<number, AbortSignal>();
  const handler = ({ row, signal }: TopicEvent<Note>) => {
    signals.set(row.id, signal);
    return sleep(600_000, undefined, { signal });
  };
  const stop = startConsumer(handler, {
    runWhile: ({ row }) => [`SELECT id FROM ${name} WHERE id = $1`, [row.id]],
  });
  await until(() => signals.size === 2, "both handlers");
  await root.as("ada").delete(name, { id: 3 });
  await groupHas("lag = 1");
  expect([1, 2, 3].map((id) => signals.get(id)?.aborted)).toEqual([
    undefined,
    false,
    true,
  ]);
  await root.as("ada").delete(name, { id: 2 });
  await groupHas("lag = 0");
  await stop();
  await until(
    async () =>
      !(await root.queryOne(
        "SELECT 1 FROM system.sessions WHERE user_id = 'ada'",
      )),
    "the sockets close",
  );
});

test("a `runWhile` query that fails counts as an attempt, and the handler does not run", async () => {
  await root.query(`ALTER TOPIC ${name} SET MAX_ATTEMPTS 1 FOR GROUP 'g'`);
  await write("ada", 1);
  const [handler, logged] = [vi.fn(), captureErrorLog()];
  const stop = startConsumer(handler, {
    runWhile: () => ["SELECT * FROM nothing"],
  });
  await groupHas("lag = 0");
  await stop();
  expect(handler).not.toHaveBeenCalled();
  expect(logged()).toContain("nothing");
  expect(await failures()).toEqual([
    { error: expect.stringContaining("nothing"), attempts: 1 },
  ]);
});

test("a service subscribes only as a user whom it may impersonate", async () => {
  await write("ada", 1);
  await using own = connect()
    .connectAs("ada")
    .live<Note>(`SELECT id FROM ${name}`);
  await own.ready();
  expect(own.rows).toMatchObject([{ id: 1 }]);
  await using denied = connect()
    .connectAs("root")
    .live(`SELECT id FROM ${name}`);
  await expect(denied.ready()).rejects.toMatchObject({
    code: "NOT_FOUND",
  });
});

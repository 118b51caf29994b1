// Tests connection handling against fake sockets.
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Auth } from "../../src/auth.js";
import { type ClientOptions, KalamClient } from "../../src/client.js";
import { loadCore } from "../../src/core.js";
import { Host } from "../../src/core-host.js";
import { FakeSockets } from "../support/fake-sockets.js";
import { until } from "../support/server.js";

const core = readFileSync(
  join(import.meta.dirname, "../../wasm/kalam_link_wasm_bg.wasm"),
);

/** An unsigned token that never expires. */
const TOKEN = "e30.e30.c2ln";
const SOON = { delayFirstMs: 1, delayMaxMs: 1 };
const NEVER = { delayFirstMs: 2 ** 50, delayMaxMs: 2 ** 50 };

function clientOf(options: Partial<ClientOptions> = {}) {
  const sockets = new FakeSockets();
  const client = new KalamClient(
    {
      url: "http://one",
      auth: Auth.jwt(TOKEN),
      reconnect: SOON,
      WebSocket: sockets.WebSocket,
      ...options,
    },
    {
      loadModule: () => WebAssembly.compile(core),
    },
  );
  return { client, sockets };
}

async function connected(options?: Partial<ClientOptions>) {
  const { client, sockets } = clientOf(options);
  const opening = client.connect();
  const socket = await sockets.next();
  socket.accept();
  await opening;
  return { client, sockets, socket };
}

/** Lets all pending callbacks run. */
const settled = () => new Promise((resolve) => setTimeout(resolve));

// This test must run first, because the compiled core is cached for the whole process.
test("a platform that forbids WebAssembly gets a clear error", async () => {
  const { WebSocket } = new FakeSockets();
  const client = new KalamClient(
    { url: "http://one", WebSocket },
    {
      loadModule: () => Promise.reject(new Error("blocked by the page")),
    },
  );
  for (const call of [() => client.connect(), () => client.query("SELECT 1")])
    await expect(call()).rejects.toMatchObject({
      code: "UNSUPPORTED",
      message: expect.stringContaining("blocked by the page"),
    });
});

describe("a live query closes, and its waiters are released,", () => {
  test.each<[string, (client: KalamClient, abort: AbortController) => void]>([
    ["by its signal", (_, abort) => abort.abort()],
    [
      "by unsubscribe",
      (client) => {
        for (const { id } of client.getSubscriptions()) client.unsubscribe(id);
      },
    ],
    ["by unsubscribeAll", (client) => client.unsubscribeAll()],
  ])("%s", async (_, end) => {
    const { client } = clientOf();
    const abort = new AbortController();
    const live = client.live("SELECT 1", [], { signal: abort.signal });
    const iterated = (async () => {
      for await (const _ of live);
    })();
    const ready = live.ready();
    end(client, abort);
    await expect(ready).rejects.toMatchObject({ code: "DISCONNECTED" });
    await iterated;
    expect(live.isClosed).toBe(true);
    expect(client.getSubscriptionCount()).toBe(0);
  });
});

test("live queries fail when the core cannot start", async () => {
  vi.stubGlobal("WebSocket", undefined);
  onTestFinished(() => void vi.unstubAllGlobals());
  const client = new KalamClient(
    { url: "http://one", auth: Auth.jwt(TOKEN) },
    {
      loadModule: () => WebAssembly.compile(core),
    },
  );
  const codes: string[] = [];
  client.onError(({ code }) => codes.push(code));
  const subscribed = client.subscribe("t", (event) => {
    if (event.type === "error") codes.push(event.code);
  });
  const failure = { code: "UNSUPPORTED" };
  await expect(client.live("SELECT 1").ready()).rejects.toMatchObject(failure);
  await subscribed;
  expect(codes).toEqual(["UNSUPPORTED", "UNSUPPORTED"]);
  await expect(client.connect()).rejects.toMatchObject(failure);
});

describe("credentials", () => {
  test("that are rejected once are replaced before connect settles", async () => {
    const tokens = ["old", "new"];
    const { client, sockets } = clientOf({
      auth: () => Auth.jwt(tokens.shift() ?? "none"),
    });
    const opening = client.connect();
    (await sockets.next()).rejectCredentials();
    const second = await sockets.next();
    second.accept();
    await opening;
    expect(second.sent[0]).toMatchObject({ token: "new" });
  });

  test("that are wrong make connect reject with their error code", async () => {
    const { client, sockets } = clientOf();
    const opening = client.connect();
    (await sockets.next()).rejectCredentials();
    await expect(opening).rejects.toMatchObject({
      code: "INVALID_CREDENTIALS",
    });
  });

  test("may come from a function that uses the client", async () => {
    const { client, sockets } = clientOf({
      auth: () => {
        client.live("SELECT 1").close();
        return Auth.jwt(TOKEN);
      },
    });
    const opening = client.connect();
    (await sockets.next()).accept();
    await opening;
  });
});

describe("the socket that opens while the core loads", () => {
  test("is reused", async () => {
    const { sockets } = await connected();
    expect(sockets.all.length).toBe(1);
  });

  test("is discarded if the server has closed it", async () => {
    let release = () => {};
    const released = new Promise<void>((resolve) => {
      release = resolve;
    });
    const { client, sockets } = clientOf({
      auth: async () => {
        await released;
        return Auth.jwt(TOKEN);
      },
    });
    const opening = client.connect();
    const early = await sockets.next();
    early.rejectCredentials();
    early.cut();
    release();
    (await sockets.next()).accept();
    await opening;
    expect(early.sent).toEqual([]);
  });
});

test("a signal aborts a query that is waiting for a sign-in", async () => {
  const { client } = clientOf({
    auth: Auth.basic("alice", "x"),
    fetch: () => new Promise(() => {}),
  });
  const abort = new AbortController();
  const running = client.query("SELECT 1", [], { signal: abort.signal });
  await settled();
  abort.abort();
  await expect(running).rejects.toMatchObject({ name: "AbortError" });
});

const EMPTY = '{"status":"success","results":[],"took":0}';

test.each([
  ["http://one:8080", "one:8080", ""],
  ["http://one:8080/", "one:8080", ""],
  ["one:8080", "one:8080", ""],
  ["ws://one:8080", "one:8080", ""],
  ["ws://one:8080/v1/ws", "one:8080", ""],
  [" WSS://one/v1/ws/ ", "one", "s"],
  ["https://one/db/", "one/db", "s"],
])("the URL %s works for both queries and the socket", async (url, host, s) => {
  const requested: string[] = [];
  const { sockets, client } = await connected({
    url,
    fetch: async (url) => {
      requested.push(String(url));
      return new Response(EMPTY);
    },
  });
  await client.query("SELECT 1");
  expect(requested).toEqual([`http${s}://${host}/v1/api/sql`]);
  expect(sockets.all.map(({ url }) => url)).toEqual([`ws${s}://${host}/v1/ws`]);
});

test("impersonation accepts only one complete statement", async () => {
  const sent: string[] = [];
  const { client } = clientOf({
    fetch: async (_, init) => {
      sent.push(JSON.parse(String(init?.body)).sql);
      return new Response(EMPTY);
    },
  });
  for (const sql of [
    "SELECT 1); DELETE FROM t; SELECT (2",
    "SELECT 1; DELETE FROM t",
    "SELECT 1) (SELECT 2",
    "SELECT (1",
    "SELECT 'a",
    "SELECT 1 /* a",
    "-- SELECT 1",
  ])
    await expect(client.as("alice").query(sql)).rejects.toMatchObject({
      code: "INVALID_INPUT",
    });
  await client.as("al'ice").query("SELECT ')' -- (\n, (1); -- one");
  await client.as("al'ice").query("SELECT 1");
  // The user must not become the value of a missing parameter.
  await client.as("al'ice").query("SELECT $1");
  expect(sent).toEqual([
    "EXECUTE AS USER $1 (SELECT ')' -- (\n, (1))",
    "EXECUTE AS USER $1 (SELECT 1)",
    "EXECUTE AS USER 'al''ice' (SELECT $1)",
  ]);
});

describe("live rows", () => {
  test("are iterated only once complete, even if the snapshot is interrupted", async () => {
    const { client, sockets, socket } = await connected();
    const live = client.live<{ id: bigint }>("SELECT id FROM t");
    const first = live[Symbol.asyncIterator]().next();
    socket.acknowledge();
    socket.row(1, true);
    socket.cut();
    expect(live.status).toBe("loading");
    const second = await sockets.next();
    second.accept();
    second.acknowledge();
    second.row(2, false);
    const rows = (await first).value ?? [];
    expect(rows.map(({ id }) => id)).toEqual([1n, 2n]);
    expect(client.getLastSeqId(live.id)).toBe(2);
  });

  test.each(["onRows", "onEdits"] as const)(
    "notify no further listeners after being closed in %s",
    async (listen) => {
      const { client, socket } = await connected();
      const live = client.live("SELECT id FROM t");
      const events: string[] = [];
      live[listen](() => {
        events.push("first");
        live.close();
      });
      live[listen](() => void events.push("second"));
      live.onRows(() => void events.push("last"));
      socket.acknowledge();
      socket.row(1, false);
      await until(() => live.isClosed, "the end");
      expect(events).toEqual(["first"]);
    },
  );

  test("recover when connect succeeds after the client gave up", async () => {
    const { client, sockets } = clientOf({ reconnect: { attemptsMax: 1 } });
    const live = client.live("SELECT id FROM t");
    (await sockets.next()).cut();
    await expect(live.ready()).rejects.toMatchObject({ code: "UNREACHABLE" });
    const opening = client.connect();
    const socket = await sockets.next();
    socket.accept();
    await opening;
    expect([live.status, live.error]).toEqual(["loading", undefined]);
    socket.acknowledge();
    socket.row(1, false);
    expect(await live.ready()).toHaveLength(1);
  });
});

describe("the socket", () => {
  test("stays closed from disconnect until connect, even for new subscriptions", async () => {
    const { client, sockets } = await connected();
    const before = client.live("SELECT 1");
    await client.disconnect();
    const after = client.live("SELECT 2");
    await settled();
    expect(sockets.all).toHaveLength(1);
    const opening = client.connect();
    const socket = await sockets.next();
    socket.accept();
    await opening;
    const subscriptionIds = socket.sent.flatMap(
      (one) => one.subscription?.id ?? [],
    );
    expect(subscriptionIds).toEqual([before.id, after.id]);
  });

  test("does not skip the backoff for a new subscription", async () => {
    const { client, sockets, socket } = await connected({ reconnect: NEVER });
    socket.cut();
    expect(client.isReconnecting()).toBe(true);
    client.live("SELECT 1");
    await settled();
    expect(sockets.all).toHaveLength(1);
    // An explicit `connect` skips the backoff.
    void client.connect();
    (await sockets.next()).accept();
    expect(client.isConnected()).toBe(true);
  });

  test("fails over to the second server even without automatic reconnection", async () => {
    const { client, sockets } = clientOf({ url: ["http://one", "http://two"] });
    client.setAutoReconnect(false);
    const opening = client.connect();
    (await sockets.next()).cut();
    const socket = await sockets.next();
    expect(socket.url).toBe("ws://two/v1/ws");
    socket.accept();
    await opening;
    socket.cut();
    expect([client.isConnected(), client.isReconnecting()]).toEqual([
      false,
      false,
    ]);
  });

  test("stops reconnecting at the attempt limit", async () => {
    const { client, sockets, socket } = await connected();
    const errors: string[] = [];
    client.onError(({ code }) => errors.push(code));
    client.setMaxReconnectAttempts(3);
    client.setReconnectDelay(0, 0);
    socket.cut();
    for (const attempts of [1, 2, 3]) {
      expect(client.getReconnectAttempts()).toBe(attempts);
      (await sockets.next()).cut();
    }
    expect(errors).toEqual(["UNREACHABLE"]);
    expect(client.getReconnectAttempts()).toBe(0);
  });
});

test("a timer keeps the process alive only while a connection is wanted", async () => {
  await loadCore(() => WebAssembly.compile(core));
  const host = new Host({
    urls: ["http://one"],
    reconnect: {},
    socket: new FakeSockets().WebSocket,
    early: undefined,
    onEvent: () => {},
    getToken: async () => undefined,
    onCrash: () => {},
  });
  const timers = vi.spyOn(globalThis, "setTimeout");
  const at = host.now() + 3_600_000;
  const keepsAlive = [true, false, true].map((isAway) => {
    host.wait(at, isAway);
    return timers.mock.results[0]?.value.hasRef();
  });
  const count = timers.mock.calls.length;
  timers.mockRestore();
  host.free();
  expect([count, keepsAlive]).toEqual([1, [false, true, false]]);
});

test("a subscription that received an error is closed, and can be restarted immediately", async () => {
  const { client, sockets } = clientOf({ reconnect: { attemptsMax: 1 } });
  const events: string[] = [];
  const begin = () =>
    client.subscribe("t", (event) => {
      events.push(event.type);
      if (event.type === "error") void begin();
    });
  await begin();
  (await sockets.next()).cut();
  await until(() => events.length > 0, "the error");
  expect(events).toEqual(["error"]);
  const socket = await sockets.next();
  socket.accept();
  socket.acknowledge();
  socket.row(1, false);
  expect(events.slice(1)).toEqual([
    "subscription_ack",
    "initial_data_batch",
    "live",
  ]);
  expect(client.getSubscriptionCount()).toBe(1);
});

test("a disconnect listener can reconnect", async () => {
  const { client, sockets, socket } = await connected();
  client.setAutoReconnect(false);
  let opening: Promise<void> | undefined;
  client.onDisconnect(() => {
    opening = client.connect();
  });
  socket.cut();
  (await sockets.next()).accept();
  await opening;
  expect(client.isConnected()).toBe(true);
});

describe("with automatic reconnection turned off", () => {
  /** Turns off automatic reconnection, and returns the error codes reported to `onError`. */
  function disableReconnect(client: KalamClient) {
    const errors: string[] = [];
    client.onError(({ code }) => errors.push(code));
    client.setAutoReconnect(false);
    return errors;
  }

  test("live rows fail when no server can be reached", async () => {
    const { client, sockets } = clientOf();
    const errors = disableReconnect(client);
    const live = client.live("SELECT id FROM t");
    (await sockets.next()).cut();
    await expect(live.ready()).rejects.toMatchObject({ code: "UNREACHABLE" });
    expect(errors).toEqual(["UNREACHABLE"]);
  });

  test("live rows fail on a lost connection, and resume with subscriptions after connect", async () => {
    const { client, sockets, socket } = await connected();
    disableReconnect(client);
    const events: string[] = [];
    await client.subscribe("t", ({ type }) => events.push(type));
    const live = client.live("SELECT id FROM t");
    socket.cut();
    expect([live.status, live.error?.code]).toEqual(["failed", "UNREACHABLE"]);
    const opening = client.connect();
    const next = await sockets.next();
    next.accept();
    await opening;
    expect(live.status).toBe("loading");
    const requestedQueries = next.sent.flatMap(
      (one) => one.subscription?.sql ?? [],
    );
    expect(requestedQueries).toEqual(["SELECT * FROM t", "SELECT id FROM t"]);
    expect(events).not.toContain("error");
  });

  test("live rows do not fail if a disconnect listener reconnects", async () => {
    const { client, sockets, socket } = await connected();
    const errors = disableReconnect(client);
    const live = client.live("SELECT id FROM t");
    client.onDisconnect(() => void client.connect());
    socket.cut();
    expect(live.status).toBe("loading");
    const next = await sockets.next();
    next.accept();
    next.acknowledge();
    next.row(1, false);
    expect(await live.ready()).toHaveLength(1);
    expect(errors).toEqual([]);
  });
});

test("subscribe resolves a table in the client's namespace", async () => {
  const { client, socket } = await connected({ namespace: "chat" });
  await client.subscribe("messages", () => {});
  await client.subscribe("shop.orders", () => {});
  const requestedQueries = socket.sent.flatMap(
    (one) => one.subscription?.sql ?? [],
  );
  expect(requestedQueries).toEqual([
    'SELECT * FROM "chat".messages',
    "SELECT * FROM shop.orders",
  ]);
  for (const table of ["messages", "chat.messages", "shop.orders"])
    expect(client.isSubscribedTo(table)).toBe(true);
  expect(client.isSubscribedTo("orders")).toBe(false);
});

test("disconnect rejects a pending connect", async () => {
  const { client } = clientOf();
  const opening = client.connect();
  await client.disconnect();
  await expect(opening).rejects.toMatchObject({ code: "DISCONNECTED" });
});

test("a disconnected client leaks no memory", async () => {
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc") as () => void;
  const used = async () => {
    const { client } = await connected();
    const live = client.live("SELECT 1");
    await client.disconnect();
    live.close();
    return new WeakRef(client);
  };
  const client = await used();
  await until(() => {
    collect();
    return client.deref() === undefined;
  }, "the client collected");
});

test("an exception from `WebSocket.send` makes the client reconnect", async () => {
  const { client, sockets, socket } = await connected();
  socket.send = () => {
    throw new Error("cannot perform I/O on behalf of a different request");
  };
  const query = client.live("SELECT * FROM t");
  const next = await sockets.next();
  next.accept();
  next.acknowledge();
  next.row(1, false);
  await query.ready();
  expect(query.rows).toHaveLength(1);
  await client.disconnect();
});

test("a write that was in flight during a disconnection is sent again after the reconnect", async () => {
  const requests: RequestInit[] = [];
  const { client, sockets, socket } = await connected({
    fetch: async (_, init = {}) =>
      requests.push(init) === 1
        ? new Promise(() => {})
        : Response.json({ outcomes: [{ status: "committed", results: [] }] }),
  });
  const write = client.query("DELETE FROM t");
  await until(() => requests.length > 0, "the write");
  socket.cut();
  (await sockets.next()).accept();
  expect(requests).toHaveLength(2);
  await write;
  expect(requests[1]?.body).toBe(requests[0]?.body);
  expect(requests[0]?.signal?.aborted).toBe(true);
  await client.disconnect();
});

// Runs the React Native bundle in Hermes against a server. expo.test.ts covers Metro.
// @tier slow
import {
  afterAll,
  beforeAll,
  beforeEach,
  describe,
  expect,
  test,
} from "vitest";
import { chatSuite, PASSWORD } from "../support/ai-chat.js";
import { clientFactories } from "../support/clients.js";
import { isLong } from "../support/form.js";
import { buildApp, hasHermes, startApp } from "../support/hermes.js";
import { TestServer, until } from "../support/server.js";
import { sqliteFile } from "../support/sqlite.js";

const NOTES = "SELECT id, body FROM notes ORDER BY id";

describe.runIf(hasHermes)("in Hermes", () => {
  let server: TestServer;
  let code: string;
  const { connect, proxiedClient } = clientFactories(() => server);

  beforeAll(async () => {
    [server, code] = await Promise.all([
      TestServer.start({ KALAMDB_ACCOUNTS_GUESTS: "true" }),
      buildApp("app.ts"),
    ]);
    server.shell(
      "-c",
      "CREATE NAMESPACE app; CREATE USER TABLE app.notes (id INT PRIMARY KEY, body TEXT)",
    );
  }, 300_000);
  beforeEach(() => void server.shell("-c", "DELETE FROM app.notes"));
  afterAll(() => server?.dispose());

  async function connectedApp(url = server.url, ...rest: unknown[]) {
    const app = startApp(code);
    await app.call("connect", url, server.password, ...rest);
    return app;
  }

  test("queries return their values and errors, without WebAssembly or crypto", async () => {
    const app = await connectedApp();
    for (const name of [
      "WebAssembly",
      "crypto",
      "BroadcastChannel",
      "document",
    ])
      expect(await app.call("globals")).not.toContain(name);
    await app.call("query", "INSERT INTO notes VALUES (1, $1)", ["Grüße 😀"]);
    expect(await app.call("query", NOTES)).toEqual([
      { id: 1, body: "Grüße 😀" },
    ]);
    expect(
      await app.call(
        "typesOf",
        "SELECT 9007199254740993, 1.5::DOUBLE, TIMESTAMP '2026-01-02 03:04:05', decode('01ff', 'hex')",
      ),
    ).toEqual([
      "BigInt 9007199254740993",
      "Number 1.5",
      "Date 2026-01-02T03:04:05.000Z",
      "Uint8Array 1,255",
    ]);
    expect(await app.call("codeOf", "SELECT * FROM missing")).toBe(
      "TABLE_NOT_FOUND",
    );
  });

  test("a live query's large result makes the core's memory grow", async () => {
    const bodies = Array.from({ length: 40 }, (_, id) =>
      `${id}é`.padEnd(15_000, "x"),
    );
    await connect().insert(
      "notes",
      bodies.map((body, id) => ({ id, body })),
    );
    const app = await connectedApp();
    await app.call("live", NOTES);
    await app.poll("status").toBe("live");
    expect(await app.call("read")).toEqual(bodies);
  });

  test("a live query receives a stream, and catches up after a lost connection", async () => {
    const { proxy, remote } = await proxiedClient();
    const app = await connectedApp(proxy.url);
    await app.call("live", NOTES);
    await app.poll("status").toBe("live");
    await remote.insert("notes", { id: 1, body: "" });
    await app.call("stream", 1, ["Once ", "upon ", "a 🕰"]);
    await app.poll("read").toEqual(["Once upon a 🕰"]);

    proxy.setOffline(true);
    await app.poll("status").toBe("offline");
    await connect().insert("notes", { id: 2, body: "missed" });
    proxy.setOffline(false);
    await app.poll("read").toEqual(["Once upon a 🕰", "missed"]);
  });

  test("an app that returns to the foreground reconnects without waiting for its backoff", async () => {
    const { proxy } = await proxiedClient();
    proxy.setOffline(true);
    const app = await connectedApp(proxy.url, 1e9);
    await app.call("live", NOTES);
    await until(
      async () => (await app.call("attempts")) !== 0,
      "a failed attempt",
    );
    proxy.setOffline(false);
    // An attempt that is still in flight fails, and ignores the event.
    await until(async () => {
      await app.call("setAppState", "active");
      return (await app.call("status")) === "live";
    }, "a connection");
  });

  test("an offline write and a stored result survive a restart in SQLite", async () => {
    const { proxy, remote } = await proxiedClient();
    const file = sqliteFile();
    const start = async () => {
      const app = startApp(code, file);
      await app.call("connectOffline", proxy.url, server.password);
      await app.call("live", NOTES, "app.notes");
      return app;
    };
    await remote.insert("notes", { id: 1, body: "stored" });
    const first = await start();
    await first.poll("read").toEqual(["stored"]);
    proxy.setOffline(true);
    await first.call("setAppState", "background");
    await first.call("store", 2, "offline");
    await first.poll("storedResults").toHaveLength(1);
    first.kill();

    const second = await start();
    await second.poll("read").toEqual(["stored", "pending offline"]);
    proxy.setOffline(false);
    await second.call("flush");
    await second.poll("read").toEqual(["stored", "offline"]);
    expect((await remote.query(NOTES)).rows()).toEqual([
      { id: 1, body: "stored" },
      { id: 2, body: "offline" },
    ]);
  });

  test("a guest's rows reach a hook and a list", async () => {
    const app = startApp(code);
    const guest = await app.call("connectAsGuest", server.url);
    await app.call("render", NOTES);
    await app.call("query", "INSERT INTO notes VALUES (1, CURRENT_USER())");
    await app.poll("read").toBe(guest);
    await app.call("list");
    await app.poll("read").toEqual([guest]);
  });
});

// Babel takes long to transform the AI SDK.
describe.runIf(hasHermes && isLong)("`kalam-link/ai` in Hermes", () => {
  const { server, work } = chatSuite();

  test("a worker answers a question, and a restarted app has the history", {
    timeout: 600_000,
  }, async () => {
    const code = await buildApp("chat-app.ts");
    work();
    const start = async () => {
      const app = startApp(code);
      await app.call("open", server.url, "ada", PASSWORD);
      return app;
    };
    const first = await start();
    await first.poll("read").toBe("ready");
    await first.call("send", "Hello");
    await first.poll("read").toMatch(/^ready,Hello,About Hello.*😀" end$/s);
    await (await start()).poll("read").toBe(await first.call("read"));
  });
});

// Tests streaming text into a row with `streamInto`.
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { Readable } from "node:stream";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { Auth, createClient, type KalamClient } from "../../dist/node.js";
import { TestServer, until } from "../support/server.js";

const PASSWORD = "Secret-123!";

let server: TestServer;
let root: KalamClient;
let service: KalamClient;
/** The bodies of the service's requests. */
const sent: { sql?: string; params?: unknown[]; request_id?: string }[] = [];

const options = () => ({
  url: server.url,
  namespace: "app",
  auth: Auth.basic("agent", PASSWORD),
  fetch: ((url, init) => {
    sent.push(JSON.parse(String(init?.body ?? "{}")));
    return fetch(url, init);
  }) as typeof fetch,
});

beforeAll(async () => {
  server = await TestServer.start();
  root = createClient({
    url: server.url,
    auth: Auth.basic(server.user, server.password),
  });
  await root.query(`CREATE NAMESPACE app;
    CREATE TABLE app.notes (id BIGINT PRIMARY KEY, body TEXT, author TEXT DEFAULT CURRENT_USER());
    CREATE USER agent WITH PASSWORD '${PASSWORD}' ROLE service; GRANT IMPERSONATION TO agent;
    CREATE USER ada WITH PASSWORD '${PASSWORD}'`);
  service = createClient(options());
});

afterAll(() => server.dispose());

const bodyOf = async (id: bigint) =>
  (
    await service
      .as("ada")
      .queryOne("SELECT body FROM notes WHERE id = $1", [id])
  )?.body;

test("chunks that arrive during a write or pause are batched, and the last write is not delayed", async () => {
  await service.as("ada").insert("notes", { id: 20n });
  async function* tokens() {
    yield "first";
    await until(async () => (await bodyOf(20n)) === "first", "the first piece");
    for (let count = 0; count < 1_000; count += 1) yield ".";
  }
  sent.length = 0;
  const text = await service
    .as("ada")
    .streamInto("notes", { id: 20n }, "body", tokens(), { pauseMs: 3_600_000 });
  expect(text).toBe(`first${".".repeat(1_000)}`);
  expect(await bodyOf(20n)).toBe(text);
  expect(sent.filter(({ sql }) => sql?.includes("UPDATE"))).toHaveLength(2);
});

test("a chunk is written without waiting for the next, and no chunks write an empty string", async () => {
  await service.as("ada").insert("notes", { id: 21n });
  async function* tokens() {
    for (const text of ["a", "ab", "abc"]) {
      yield text.slice(-1);
      await until(async () => (await bodyOf(21n)) === text, text);
    }
  }
  await service.as("ada").streamInto("notes", { id: 21n }, "body", tokens());
  await service.as("ada").streamInto("notes", { id: 21n }, "body", []);
  expect(await bodyOf(21n)).toBe("");
});

test("a failed write or an abort closes the iterable, and its own errors are rethrown", async () => {
  const ada = service.as("ada");
  await ada.insert("notes", { id: 22n });
  let closed = 0;
  async function* endless(each = () => {}) {
    try {
      for (;;) {
        yield ".";
        await new Promise(setImmediate);
        each();
      }
    } finally {
      closed += 1;
    }
  }
  await expect(
    ada.streamInto("notes", { id: 404n }, "body", endless()),
  ).rejects.toMatchObject({ code: "NOT_FOUND" });
  const stopping = new AbortController();
  const stopped = endless(() => stopping.abort());
  await expect(
    ada.streamInto("notes", { id: 22n }, "body", stopped, {
      signal: stopping.signal,
    }),
  ).rejects.toMatchObject({ name: "AbortError" });
  const failing = endless(() => {
    throw new Error("no model");
  });
  await expect(
    ada.streamInto("notes", { id: 22n }, "body", failing),
  ).rejects.toThrow("no model");
  expect(closed).toBe(3);
});

test("the text before an error is stored, and a source that ends on an abort is no success", async () => {
  const ada = service.as("ada");
  await ada.insert("notes", { id: 27n });
  const stream = (id: bigint, pieces: Iterable<string>) =>
    ada.streamInto("notes", { id }, "body", pieces, { pauseMs: Infinity });
  function* failing() {
    yield* "abcd";
    throw new Error("no model");
  }
  await expect(stream(27n, failing())).rejects.toThrow("no model");
  expect(await bodyOf(27n)).toBe("abcd");
  await expect(stream(404n, failing())).rejects.toThrow("no model");
  await expect(stream(27n, ["e", "f\ud83d"])).rejects.toThrow("surrogate");
  expect(await bodyOf(27n)).toBe("ef");

  const stopping = new AbortController();
  async function* stopped() {
    yield "g";
    await until(async () => (await bodyOf(27n)) === "g", "the piece");
    stopping.abort();
  }
  await expect(
    ada.streamInto("notes", { id: 27n }, "body", stopped(), {
      signal: stopping.signal,
    }),
  ).rejects.toMatchObject({ name: "AbortError" });
});

test("only new text is sent, and a live query still has whole rows", async () => {
  const ada = createClient({
    url: server.url,
    auth: Auth.basic("ada", PASSWORD),
  });
  await ada.insert("app.notes", { id: 23n });
  const live = ada.live("SELECT body FROM app.notes WHERE id = 23");
  const chunks = ["x".repeat(500), '🙂"', "\né", "123"];
  async function* tokens() {
    for (const [at, chunk] of chunks.entries()) {
      yield chunk;
      await until(
        () => live.rows[0]?.body === chunks.slice(0, at + 1).join(""),
        chunk,
      );
    }
  }
  sent.length = 0;
  await service.as("ada").streamInto("notes", { id: 23n }, "body", tokens());
  expect(sent.map(({ params }) => params?.[0])).toEqual(chunks);
  live.close();
});

test("a resent append and another client's edit do not corrupt the text", async () => {
  const resending = createClient({
    ...options(),
    fetch: async (url, init) => {
      if (String(init?.body).includes("twice"))
        await (await fetch(url, init)).text();
      return fetch(url, init);
    },
  });
  await service.as("ada").insert("notes", { id: 24n });
  async function* tokens() {
    yield "once ";
    await until(async () => (await bodyOf(24n)) === "once ", "the first chunk");
    yield "twice";
    await until(
      async () => (await bodyOf(24n)) === "once twice",
      "the second chunk",
    );
    await service.as("ada").update("notes", { id: 24n }, { body: null });
    yield "!";
  }
  await resending.as("ada").streamInto("notes", { id: 24n }, "body", tokens());
  expect(await bodyOf(24n)).toBe("once twice!");
});

test("empty chunks are skipped, half a character waits, and other types are rejected", async () => {
  const ada = service.as("ada");
  await ada.insert("notes", { id: 25n });
  async function* tokens() {
    yield* [undefined, "", "a\ud83d"];
    await until(async () => (await bodyOf(25n)) === "a", "the whole character");
    yield* [null, "\ude42"];
  }
  await ada.streamInto("notes", { id: 25n }, "body", tokens());
  expect(await bodyOf(25n)).toBe("a🙂");
  for (const [piece, code] of [
    [{ delta: "b" }, "INVALID_INPUT"],
    ["\ud83d", "INVALID_PARAMETER"],
  ])
    await expect(
      ada.streamInto("notes", { id: 25n }, "body", [piece as string]),
    ).rejects.toMatchObject({ code });
  expect(await bodyOf(25n)).toBe("a🙂");
});

test("a Node stream's Buffers are decoded, even within a character", async () => {
  const ada = service.as("ada");
  await ada.insert("notes", { id: 26n });
  const bytes = Buffer.from("Grüße ");
  const pieces = Readable.from([bytes.subarray(0, 3), bytes.subarray(3), 42]);
  await ada.streamInto("notes", { id: 26n }, "body", pieces);
  expect(await bodyOf(26n)).toBe("Grüße 42");
});

test("without the option `fetch`, writes have the same errors, can be aborted, follow redirects and reach a mock", async () => {
  const { access_token } = await (
    await fetch(`${server.url}/v1/api/auth/login`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ user: "ada", password: PASSWORD }),
    })
  ).json();
  const stream = (
    url: string,
    table: string,
    signal = new AbortController().signal,
  ) =>
    createClient({ url, auth: Auth.jwt(access_token) }).streamInto(
      table,
      { id: 90n },
      "body",
      ["Grüße"],
      { signal },
    );
  await service.as("ada").insert("notes", { id: 90n });
  await stream(server.url, "app.notes");
  expect(await bodyOf(90n)).toBe("Grüße");
  await expect(stream(server.url, "app.nots")).rejects.toMatchObject({
    code: "TABLE_NOT_FOUND",
    status: 404,
  });

  const stopping = new AbortController();
  let closed: Promise<unknown> | undefined;
  const silent = createServer(({ url }, response) => {
    if (url !== "/moved")
      return response.writeHead(307, { location: "/moved" }).end();
    closed = once(response, "close");
    stopping.abort(new Error("stopped"));
  });
  await once(silent.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${(silent.address() as AddressInfo).port}`;
  await expect(stream(url, "app.notes", stopping.signal)).rejects.toThrow(
    "stopped",
  );
  await closed;

  const direct = new AbortController();
  let userAgent: string | undefined;
  silent.removeAllListeners("request").on("request", (request, response) => {
    userAgent = request.headers["user-agent"];
    closed = once(response, "close");
    direct.abort(new Error("stopped"));
  });
  await expect(stream(url, "app.notes", direct.signal)).rejects.toThrow(
    "stopped",
  );
  await closed;
  expect(userAgent).toMatch(/^(node|undici)/);
  silent.close().closeAllConnections();
  await expect(stream(url, "app.notes")).rejects.toMatchObject({
    code: "UNREACHABLE",
  });

  const mock = vi.spyOn(globalThis, "fetch");
  onTestFinished(() => mock.mockRestore());
  await stream(server.url, "app.notes");
  expect(mock).toHaveBeenCalledOnce();
});

/** Answers a batch in place of the server, or returns nothing to pass it on. */
type Interceptor = (
  rows: unknown[][],
  send: () => Promise<Response>,
) => Promise<Response | undefined>;

let nextId = 1_000;

/** Streams answers until they have sent `batches` batches, and checks the stored texts. */
async function checkStreams(batches: number, intercept: Interceptor) {
  let seen = 0;
  const started = new Set<unknown>();
  const ada = createClient({
    ...options(),
    fetch: async (url, init) => {
      const send = () => fetch(url, init);
      const { rows } = JSON.parse(String(init?.body ?? "{}"));
      for (const row of rows ?? []) started.add(row[2]);
      if (!rows || started.size < ids.length) return send();
      return (seen++ < batches && (await intercept(rows, send))) || send();
    },
  }).as("ada");
  const ids = Array.from({ length: 6 }, () => nextId++);
  await ada.insert(
    "notes",
    ids.map((id) => ({ id })),
  );
  const stream = async (id: number) => {
    let text = "";
    async function* tokens() {
      while (seen < batches) {
        const token = `${id}🙂${text.length} `;
        text += token;
        yield token;
        await new Promise((resolve) => setTimeout(resolve, 5));
      }
    }
    expect(await ada.streamInto("notes", { id }, "body", tokens())).toBe(text);
    expect(await bodyOf(BigInt(id))).toBe(text);
  };
  await Promise.all(ids.map(stream));
}

test("concurrent streams share their requests", async () => {
  const counts: unknown[] = [];
  await checkStreams(2, async (_, send) => {
    const response = await send();
    counts.push(...(await response.clone().json()).counts);
    return response;
  });
  expect(counts).toContain(1);
});

test.each<[string, Interceptor]>([
  ["a gateway's 404", async () => new Response("", { status: 404 })],
  ["the rate limit", async () => new Response("", { status: 429 })],
  [
    "a flush",
    async () => void (await root.query("STORAGE FLUSH TABLE app.notes")),
  ],
  [
    "a kill that loses the response",
    async (_, send) => {
      await (await send()).text();
      await server.stop("SIGKILL");
      await server.start();
      throw new TypeError("fetch failed");
    },
  ],
])("streams survive %s", (_, intercept) => checkStreams(1, intercept));

test("an unavailable group delays no other group", async () => {
  let passed = 0;
  await checkStreams(12, async (rows) => {
    const groups = rows.map((row) => Number(row[2]) % 2);
    if (new Set(groups).size > 1) return Response.json({ groups });
    if (groups[0] === 0) passed += 1;
    else await until(() => passed >= 3, "the other group's writes");
    return undefined;
  });
  expect(passed).toBeGreaterThanOrEqual(3);
});

test("a large live row is patched into a new object with converted values", async () => {
  await root.query(`CREATE TABLE app.patched (id INT PRIMARY KEY, body TEXT, n BIGINT);
    INSERT INTO app.patched VALUES (1, repeat('x', 600), 0)`);
  const live = root.live("SELECT * FROM app.patched");
  onTestFinished(() => live.close());
  await live.ready();
  await root.query("UPDATE app.patched SET n = 1");
  await until(async () => live.rows[0]?.n === 1n, "the first update");
  const old = Object.assign(live.rows[0] as object, { id: "modified" });
  await root.query(`UPDATE app.patched SET body = body || 'é"', n = 10`);
  await expect
    .poll(() => live.rows[0], { timeout: 60_000 })
    .toMatchObject({ id: 1, body: `${"x".repeat(600)}é"`, n: 10n });
  expect(old).toMatchObject({ body: "x".repeat(600), n: 1n });
  // The step from 1 to 10 looks like an append, so it has sent the whole row.
  Object.assign(live.rows[0] as object, { id: "modified" });
  await root.query("UPDATE app.patched SET body = body || '!', n = 2");
  await expect
    .poll(() => live.rows[0], { timeout: 10_000 })
    .toMatchObject({ id: 1, body: `${"x".repeat(600)}é"!`, n: 2n });
});

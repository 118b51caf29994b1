// Uploads, downloads and signed links, in Node and in Chromium.
import { createHash, randomBytes } from "node:crypto";
import { openAsBlob, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { Auth, type FileInfo, type Queries } from "../../dist/node.js";
import { clientFactories } from "../support/clients.js";
import { launch, open, Pages } from "../support/pages.js";
import { TestServer, until } from "../support/server.js";

const PASSWORD = "Secret-123456";
const OVERSIZED_BYTES = 30_000_000;

let server: TestServer;
const { connect, proxiedClient } = clientFactories(() => server);

beforeAll(async () => {
  server = await TestServer.start();
  server.shell(
    "-c",
    `CREATE NAMESPACE app; CREATE USER 'ada' WITH PASSWORD '${PASSWORD}';
    CREATE USER TABLE app.docs (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), file FILE);
    CREATE SHARED TABLE app."Manuals" (id INT PRIMARY KEY, file FILE) WITH (ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='SERVICE')`,
  );
});

afterAll(() => server.dispose());

const zeros = (size: number) => new Blob([new Uint8Array(size)]);

async function store(queries: Queries, contents: Blob): Promise<FileInfo> {
  const file = await queries.uploadFile("docs", contents);
  await queries.insert("docs", { file });
  return file;
}

async function read(queries: Queries, file: FileInfo): Promise<string> {
  return (await queries.downloadFile("docs", file)).text();
}

function fails(call: Promise<unknown>, code: string): Promise<void> {
  return expect(call).rejects.toMatchObject({ code });
}

test("a FILE value is an object in rows, live rows and parameters", async () => {
  const client = connect();
  const live = client.live("SELECT * FROM docs WHERE id = 1");
  await live.ready();
  const name = "Ünï & a+b #1 100%.txt";
  const file = await client.uploadFile("docs", new File(["sea"], name));
  expect(file).toEqual({
    id: expect.any(String),
    sub: "f0001",
    name,
    size: 3,
    mime: expect.stringMatching(/^text\/plain/),
    sha256: createHash("sha256").update("sea").digest("hex"),
  });
  expect(await client.insert("docs", [{ id: 1, file }, { id: 2 }])).toEqual([
    { id: 1n, file },
    { id: 2n, file: null },
  ]);
  await until(() => live.rows.length === 1, "the live row");
  expect(live.rows[0]?.file).toEqual(file);
  expect(await client.update("docs", { id: 1 }, { file })).toBe(1);
  await fails(
    client.update("docs", { id: 2 }, { file }),
    "CONSTRAINT_VIOLATION",
  );
  expect(await read(client, file)).toBe("sea");

  const next = await client.uploadFile("docs", new Blob([]));
  await client.transaction((tx) =>
    tx.update("docs", { id: 1 }, { file: next }),
  );
  await expect
    .poll(() => live.rows[0]?.file, { timeout: 60_000 })
    .toEqual(next);
  expect(await read(client, next)).toBe("");
  await fails(read(client, file), "FILE_NOT_FOUND");
});

test("an object that imitates a Blob is uploaded whole, and missing bytes are an error", async () => {
  const imitation = {
    size: 3,
    type: "",
    arrayBuffer: () => new Blob(["sea"]).arrayBuffer(),
  } as Blob;
  const client = connect();
  const file = await client.uploadFile("docs", imitation, {
    onProgress: () => {},
  });
  await client.insert("docs", { file });
  expect(await read(client, file)).toBe("sea");
  const dropping = connect({
    fetch: (url, init) =>
      fetch(
        url,
        String(url).includes("/files/") ? { ...init, body: "" } : init,
      ),
  });
  await expect(dropping.uploadFile("docs", zeros(3))).rejects.toThrow(
    "received 0 bytes",
  );
});

test("a topic event has a FILE value as an object", async () => {
  const client = connect();
  await client.query(
    "CREATE TOPIC app.added; ALTER TOPIC app.added ADD SOURCE app.docs ON INSERT WITH (payload = 'full')",
  );
  const file = await store(client, zeros(1));
  const stopping = new AbortController();
  const received: unknown[] = [];
  await client.consume(
    "added",
    { group: "g", signal: stopping.signal },
    ({ row }) => {
      received.push(row.file);
      stopping.abort();
    },
  );
  expect(received).toEqual([file]);
});

test.each([
  ["image/jpeg", "file.jpeg", "image/jpeg"],
  ["audio/mpeg", "file.mp3", "audio/mpeg"],
  ["audio/mp4", "file.m4a", "audio/mp4"],
  ["audio/webm;codecs=opus", "file.weba", "audio/webm"],
  ["image/svg+xml", "file.svg", "application/octet-stream"],
  ["", "file.bin", "application/octet-stream"],
])("a Blob of type '%s' is named %s", async (type, name, mime) => {
  const file = await connect().uploadFile("docs", new Blob(["x"], { type }));
  expect(file).toMatchObject({ name, mime });
});

test("table names are resolved as in SQL", async () => {
  const client = connect({ namespace: "default" });
  await client.uploadFile("APP.Docs", zeros(1));
  await client.uploadFile('"Manuals"', zeros(1), { namespace: "app" });
  await fails(client.uploadFile("docs", zeros(1)), "TABLE_NOT_FOUND");
});

test("invalid arguments are rejected", async () => {
  const client = connect();
  await fails(client.uploadFile("a/b", zeros(1)), "INVALID_INPUT");
  await fails(client.uploadFile("docs", "text" as never), "INVALID_INPUT");
  await fails(client.downloadFile("docs", { id: "../1" }), "INVALID_INPUT");
});

test("a file on disk is uploaded with progress", async () => {
  const bytes = randomBytes(3_000_001);
  const path = join(server.folder, "random.bin");
  writeFileSync(path, bytes);
  const steps: number[] = [];
  const file = await connect().uploadFile("docs", await openAsBlob(path), {
    onProgress: ({ loaded, total }) => steps.push(loaded / total),
  });
  expect(file.sha256).toBe(createHash("sha256").update(bytes).digest("hex"));
  expect(steps.length).toBeGreaterThan(5);
  expect(steps).toEqual([...new Set(steps)].sort((a, b) => a - b));
  expect(steps.at(-1)).toBe(1);
});

test.each([1, 2])("a signal aborts a transfer with %i URLs", async (count) => {
  const client = connect({ url: Array(count).fill(server.url) });
  const blob = zeros(20_000_000);
  const [upload, download] = [new AbortController(), new AbortController()];
  const reason = new Error("cancelled");
  await expect(
    client.uploadFile("docs", blob, {
      signal: upload.signal,
      onProgress: ({ loaded }) => loaded > 0 && upload.abort(reason),
    }),
  ).rejects.toBe(reason);
  const response = await client.downloadFile(
    "docs",
    await store(client, blob),
    { signal: download.signal },
  );
  download.abort();
  await expect(response.blob()).rejects.toMatchObject({ name: "AbortError" });
});

test("an oversized or unauthorised upload fails with a clear error", async () => {
  const ada = connect({ auth: Auth.basic("ada", PASSWORD) });
  await fails(ada.uploadFile("docs", zeros(OVERSIZED_BYTES)), "FILE_TOO_LARGE");
  for (const size of [1, 1_000_000, 20_000_000])
    await fails(ada.uploadFile('"Manuals"', zeros(size)), "PERMISSION_DENIED");
});

test("an impersonated upload belongs to that user, and its link works until the row is deleted", async () => {
  const root = connect();
  const ada = root.as("ada");
  const file = await store(ada, new Blob(["hers"]));
  expect(await read(ada, file)).toBe("hers");
  await fails(read(root, file), "FILE_NOT_FOUND");
  const { url, expiresAt } = await ada.createFileLink("docs", file, {
    expiresInSeconds: 86_400,
  });
  expect(Math.round((+expiresAt - Date.now()) / 3_600_000)).toBe(24);
  expect(await (await fetch(url)).text()).toBe("hers");
  await ada.query("DELETE FROM docs");
  expect((await fetch(url)).status).toBe(404);
});

test("an upload is sent again after its token is rejected", async () => {
  let calls = 0;
  const client = connect({
    auth: () => (calls++ ? Auth.basic("ada", PASSWORD) : Auth.jwt("revoked")),
  });
  const file = await client.uploadFile("docs", zeros(9), { onProgress() {} });
  expect([file.size, calls]).toEqual([9, 2]);
});

test("file requests fail over, and a link names the server that responded", async () => {
  const { proxy } = await proxiedClient();
  const losing = (response: string) => {
    expect(proxy.dropResponseWith).toBeUndefined();
    proxy.dropResponseWith = response;
    return connect({ url: [proxy.url, server.url] });
  };
  const file = await store(losing("sha256"), new Blob(["the ferry"]));
  expect(await read(losing("sandbox"), file)).toBe("the ferry");
  const { url } = await losing("?token=").createFileLink("docs", file);
  expect(new URL(url).origin).toBe(server.url);
});

test("a browser uploads across origins, with progress, cancellation and errors", async () => {
  const pages = new Pages(join(import.meta.dirname, "../../dist"), {
    "/index.html": "<!doctype html>",
  });
  await pages.start();
  onTestFinished(() => pages.stop());
  const browser = await launch();
  onTestFinished(() => browser.close());
  const { page, errors } = await open(browser, pages.url);
  // A slow network makes the browser report progress before the end.
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("Network.enable");
  await devtools.send("Network.emulateNetworkConditions", {
    offline: false,
    latency: 0,
    downloadThroughput: -1,
    uploadThroughput: 500_000,
  });
  // Pass the code as a string, because vitest rewrites `import`.
  const outcomes =
    await page.evaluate(`import("/browser.js").then(async ({ Auth, createClient }) => {
    const client = createClient({ url: "${server.url}", namespace: "app", auth: Auth.basic("ada", "${PASSWORD}") });
    const upload = (table, size, options) => client.uploadFile(table, new Blob([new Uint8Array(size)]), options)
      .then((file) => file.size, (error) => error.code ?? error);
    const stopping = new AbortController();
    let last;
    const onProgress = (progress) => { last = progress; };
    return [
      await upload("docs", 5),
      await upload("docs", 7, { onProgress }),
      last,
      await upload("docs", 20e6, { signal: stopping.signal, onProgress: () => stopping.abort("cancelled") }),
      await upload("docs", ${OVERSIZED_BYTES}, { onProgress }),
      await upload('"Manuals"', 5, { onProgress }),
    ];
  })`);
  expect(outcomes).toEqual([
    5,
    7,
    { loaded: 7, total: 7 },
    "cancelled",
    "FILE_TOO_LARGE",
    "PERMISSION_DENIED",
  ]);
  expect(errors).toEqual([]);
});

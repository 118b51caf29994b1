// Checks writes against the browser's own handling of connections, which the client cannot see.
// @tier slow
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import type { Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { clientFactories } from "../support/clients.js";
import { isLong } from "../support/form.js";
import { startHttp2Proxy } from "../support/http2-proxy.js";
import { launch, open, Pages } from "../support/pages.js";
import { TestServer } from "../support/server.js";

const INCREMENT = "UPDATE counter SET n = n + 1";

const pages = new Pages(join(import.meta.dirname, "../../dist"), {
  "/index.html": `<!doctype html><script type="module">
    import * as link from "/browser.js";
    globalThis.link = link;
  </script>`,
});
let server: TestServer;
const { connect } = clientFactories(() => server);

beforeAll(async () => {
  [server] = await Promise.all([TestServer.start(), pages.start()]);
});

afterAll(async () => {
  await pages.stop();
  await server?.dispose();
});

/** Resets the counter, and opens a page whose client has an open connection to `url`. */
async function openClient(url: string, ...flags: string[]): Promise<Page> {
  await connect().query(`CREATE NAMESPACE IF NOT EXISTS app; DROP TABLE IF EXISTS app.counter;
    CREATE SHARED TABLE app.counter (id INT PRIMARY KEY, n INT); INSERT INTO app.counter VALUES (1, 0)`);
  const browser = await launch(...flags);
  onTestFinished(() => browser.close());
  const { page } = await open(browser, pages.url);
  await page.evaluate(
    async ([url, password]) => {
      const auth = link.Auth.basic("root", password);
      globalThis.client = link.createClient({ url, auth, namespace: "app" });
      await client.query("UPDATE counter SET n = 0");
    },
    [url, server.password] as const,
  );
  return page;
}

const commits = async () =>
  (await connect().queryOne("SELECT n FROM counter"))?.n;

/** Starts a gateway that passes an increment on and drops its connection, and then rejects the browser's resend. */
async function startRejectingGateway(): Promise<string> {
  let increments = 0;
  const gateway = createServer(async (request, response) => {
    const { method = "", url } = request;
    const body = await buffer(request);
    const isIncrement = body.includes(INCREMENT);
    if (isIncrement && ++increments % 2 === 0)
      return response
        .writeHead(429, { "access-control-allow-origin": "*" })
        .end();
    const reply = await fetch(server.url + url, {
      method,
      headers: request.headers as Record<string, string>,
      body: method === "POST" ? body : null,
    });
    const text = await reply.text();
    if (isIncrement) return request.socket.destroy();
    return response
      .writeHead(reply.status, Object.fromEntries(reply.headers))
      .end(text);
  });
  await once(gateway.listen(0, "127.0.0.1"), "listening");
  // The browser resends only on a connection that it has reused.
  gateway.keepAliveTimeout = 0;
  onTestFinished(() => void gateway.close().closeAllConnections());
  return `http://127.0.0.1:${(gateway.address() as AddressInfo).port}`;
}

test("a committed write is not reported as safe to retry when the browser's resend is rejected", async () => {
  const page = await openClient(await startRejectingGateway());
  for (const ordered of [true, false]) {
    const failure = await page.evaluate(
      async ([sql, ordered]) => {
        await client.query("SELECT 1");
        return client
          .query(sql, [], { ordered })
          .catch(({ status, outcome }) => ({ status, outcome }));
      },
      [INCREMENT, ordered] as const,
    );
    expect(failure).toEqual({ status: 429, outcome: "unknown" });
  }
  expect(await commits()).toBe(2);
});

// Each case waits 20 seconds for Chromium to give up the connection.
test.runIf(isLong).each(["both directions", "responses"] as const)(
  "a write commits once when an HTTP/2 connection silently loses %s",
  async (lost) => {
    const { url, network, trustFlag } = await startHttp2Proxy(server.url);
    const page = await openClient(url, trustFlag);
    network.forget(lost);
    await page.evaluate((sql) => client.query(sql).then(() => {}), INCREMENT);
    expect(await commits()).toBe(1);
  },
);

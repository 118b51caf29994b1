import { afterAll, beforeAll, expect, test } from "vitest";
import { Auth, createClient } from "../../dist/node.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer, until } from "../support/server.js";

let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start();
});

afterAll(() => server.dispose());

test("the auth function is called for each connection, and again after a rejection", async () => {
  const response = await fetch(`${server.url}/v1/api/auth/login`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ user: server.user, password: server.password }),
  });
  const { access_token } = (await response.json()) as { access_token: string };
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  const tokens = ["stale"];
  let authCalls = 0;
  const guest = createClient({
    url: proxy.url,
    auth: async () => {
      authCalls += 1;
      return Auth.jwt(tokens.shift() ?? access_token);
    },
    reconnect: { delayFirstMs: 1, delayMaxMs: 10 },
  });
  await guest.connect();
  expect(authCalls).toBe(2);
  proxy.cut();
  await until(
    () => authCalls === 3 && guest.isConnected(),
    "another connection",
  );
  await guest.disconnect();
  await proxy.stop();
});

test("a malformed token is rejected with its error code", async () => {
  const stranger = createClient({ url: server.url, auth: Auth.jwt("none") });
  const errors: string[] = [];
  stranger.onError(({ code }) => errors.push(code));
  await expect(stranger.connect()).rejects.toMatchObject({
    code: "INVALID_CREDENTIALS",
  });
  expect(errors).toEqual(["INVALID_CREDENTIALS"]);
});

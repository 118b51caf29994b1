// The backend of docs/sdk/users.md, as it stands there.
import { type ChildProcess, spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { exportJWK, generateKeyPair, SignJWT } from "jose";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Auth, createClient } from "../../dist/node.js";
import { Pages } from "../support/pages.js";
import { TestServer, until } from "../support/server.js";

const page = readFileSync(
  join(import.meta.dirname, "../../../docs/sdk/users.md"),
  "utf8",
);
const [, code = ""] = /^```js backend\n(.*?)^```$/ms.exec(page) ?? [];
const origin = "https://app.example.com";
const keys = await generateKeyPair("RS256");

let server: TestServer;
let provider: Pages;
let backend: ChildProcess;
let said = "";

beforeAll(async () => {
  server = await TestServer.start();
  server.shell(
    "-c",
    "CREATE USER 'backend' WITH PASSWORD 'a long random text' ROLE dba",
  );
  provider = new Pages(import.meta.dirname, {
    "/keys": JSON.stringify({ keys: [await exportJWK(keys.publicKey)] }),
  });
  await provider.start();
  backend = spawn(process.execPath, ["--input-type=module", "--eval", code], {
    cwd: import.meta.dirname,
    env: {
      KALAM_URL: server.url,
      KALAM_PASSWORD: "a long random text",
      SECRET: "s".repeat(32),
      APP_ORIGIN: origin,
      OIDC_ISSUER: provider.url,
      OIDC_AUDIENCE: "app",
      OIDC_KEYS_URL: `${provider.url}/keys`,
      PORT: "0",
    },
    stdio: ["ignore", "pipe", "inherit"],
  });
  backend.stdout?.on("data", (chunk) => {
    said += chunk;
  });
});

afterAll(async () => {
  backend?.kill();
  await provider?.stop();
  await server?.dispose();
});

async function printed(pattern: RegExp): Promise<string> {
  await until(() => pattern.test(said), String(pattern));
  return pattern.exec(said)?.[1] ?? "";
}

async function post(
  path: string,
  body: string,
  headers = {},
): Promise<Response> {
  return fetch(`http://127.0.0.1:${await printed(/port (\d+)\n/)}${path}`, {
    method: "POST",
    body,
    headers: { origin, ...headers },
  });
}

/** Who a tab is that has the cookie of this answer. */
async function userOf(signedIn: Response): Promise<unknown> {
  const cookie = signedIn.headers.get("set-cookie")?.split(";")[0];
  const client = createClient({
    url: server.url,
    auth: async () =>
      Auth.jwt(await (await post("/token", "", { cookie })).text()),
  });
  return (await client.queryOne("SELECT CURRENT_USER() AS name"))?.name;
}

test("a magic link signs up once, for any number of tabs", async () => {
  expect(code.split("\n").length).toBeLessThanOrEqual(60);
  await post("/link", " O'Hara@example.com");
  const link = await printed(/code=(\S+)\n/);
  const signedIn = await post("/redeem", link);
  expect(await Promise.all([signedIn, signedIn].map(userOf))).toEqual(
    Array(2).fill("mail:o'hara@example.com"),
  );
  expect((await post("/redeem", link)).status).toBe(401);
  expect((await post("/token", "")).status).toBe(401);
});

test("a provider's token signs in, if it is for this app", async () => {
  const token = (aud: string) =>
    new SignJWT({ sub: "42", iss: provider.url, aud })
      .setProtectedHeader({ alg: "RS256" })
      .sign(keys.privateKey);
  const valid = await token("app");
  for (const _ of ["signs up", "comes back"])
    expect(await userOf(await post("/oidc", valid))).toBe("oidc:42");
  expect((await post("/oidc", await token("another"))).status).toBe(401);
  expect(
    (await post("/oidc", valid, { origin: "https://example.org" })).status,
  ).toBe(401);
});

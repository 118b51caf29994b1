// Runs the code blocks of docs/guides/users.md, and its example backend.
// @tier slow
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { exportJWK, generateKeyPair, SignJWT } from "jose";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Auth, createClient, type KalamClient } from "../../dist/node.js";
import { Pages } from "../support/pages.js";
import { binary, TestServer, until } from "../support/server.js";

const page = readFileSync(
  join(import.meta.dirname, "../../../docs/guides/users.md"),
  "utf8",
);
const block = (info: string) =>
  new RegExp(`^\`{3}${info}\n(.*?)^\`{3}$`, "ms").exec(page)?.[1] ?? "";
const code = readFileSync(
  join(import.meta.dirname, "../../../docs/examples/magic-link/backend.mjs"),
  "utf8",
);
const origin = "https://app.example.com";
const keys = await generateKeyPair("RS256");

let server: TestServer;
let provider: Pages;
let backend: ChildProcess;
let key = "";
let output = "";

beforeAll(async () => {
  const documents: Record<string, string> = {
    "/keys": JSON.stringify({ keys: [await exportJWK(keys.publicKey)] }),
  };
  provider = new Pages(import.meta.dirname, documents);
  await provider.start();
  documents["/.well-known/openid-configuration"] = JSON.stringify({
    issuer: provider.url,
    jwks_uri: `${provider.url}/keys`,
  });
  const [setting] = JSON.parse(block("json providers"));
  server = await TestServer.start({
    KALAMDB_ACCOUNTS_SERVICE_SIGN_UP_PREFIX: "mail:",
    KALAMDB_OIDC_PROVIDERS: JSON.stringify([
      { ...setting, issuer: provider.url, allow_exchange: true },
    ]),
  });
  key = /kalam_\w+/.exec(server.shell("-c", block("sql")))?.[0] ?? "";
  backend = spawn(process.execPath, ["--input-type=module", "--eval", code], {
    cwd: import.meta.dirname,
    env: {
      KALAM_URL: server.url,
      KALAM_KEY: key,
      SECRET: "s".repeat(32),
      APP_ORIGIN: origin,
      PORT: "0",
    },
    stdio: ["ignore", "pipe", "inherit"],
  });
  backend.stdout?.on("data", (chunk) => {
    output += chunk;
  });
});

afterAll(async () => {
  backend?.kill();
  await provider?.stop();
  await server?.dispose();
});

async function printed(pattern: RegExp): Promise<string> {
  await until(() => pattern.test(output), String(pattern));
  return pattern.exec(output)?.[1] ?? "";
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

/** Returns the client's user, which must be the same over HTTP and over the WebSocket. */
async function userOf(client: KalamClient): Promise<unknown> {
  try {
    const row = await client.queryOne("SELECT CURRENT_USER() AS name");
    await client.connect();
    const sessions = await client.query("SELECT user_id FROM system.sessions");
    expect(sessions.rows()).toContainEqual({ user_id: row?.name });
    return row?.name;
  } finally {
    await client.disconnect();
  }
}

/** Creates a client that acts as a tab with the cookie from this response. */
function tab(signedIn: Response): KalamClient {
  const cookie = signedIn.headers.get("set-cookie")?.split(";")[0];
  return createClient({
    url: server.url,
    auth: async () =>
      Auth.jwt(await (await post("/token", "", { cookie })).text()),
  });
}

test("a magic link signs up once, for any number of tabs", async () => {
  expect(code.split("\n").length).toBeLessThanOrEqual(60);
  await post("/link", " O'Hara@example.com");
  const link = await printed(/code=(\S+)\n/);
  const signedIn = await post("/redeem", link);
  expect(await Promise.all([signedIn, signedIn].map(tab).map(userOf))).toEqual(
    Array(2).fill("mail:o'hara@example.com"),
  );
  expect((await post("/redeem", link)).status).toBe(401);
  expect((await post("/token", "")).status).toBe(401);
  expect(
    (await post("/link", "a@example.com", { origin: "https://example.org" }))
      .status,
  ).toBe(401);
});

test("a provider's token signs in, if it is for this app", async () => {
  const make = new Function(
    "{ Auth, createClient, url, getProviderToken }",
    `${block("js provider")} return client;`,
  );
  const clientFor = (aud: string): KalamClient =>
    make({
      Auth,
      createClient,
      url: server.url,
      getProviderToken: () =>
        new SignJWT({ sub: "42", iss: provider.url, aud })
          .setProtectedHeader({ alg: "RS256" })
          .setExpirationTime("1h")
          .sign(keys.privateKey),
    });
  for (const _ of ["signs up", "comes back"])
    expect(await userOf(clientFor("my-app"))).toBe("id:42");
  await expect(userOf(clientFor("another"))).rejects.toMatchObject({
    code: "INVALID_CREDENTIALS",
  });
});

test("a provider's token is exchanged for a session", async () => {
  const token = await new SignJWT({
    sub: "7",
    iss: provider.url,
    aud: "my-app",
  })
    .setProtectedHeader({ alg: "RS256" })
    .setExpirationTime("1h")
    .sign(keys.privateKey);
  const make = new Function(
    "{ Auth, createClient, url, getProviderToken }",
    `return (async () => { ${block("js exchange")} return client; })();`,
  );
  const variables = { Auth, createClient, url: server.url };
  const client = await make({ ...variables, getProviderToken: () => token });
  expect(await userOf(client)).toBe("id:7");
});

test("an API key works as a token in the client and the CLI", async () => {
  const client = createClient({ url: server.url, auth: Auth.jwt(key) });
  expect(await userOf(client)).toBe("backend");
  const printed = execFileSync(
    join(dirname(binary), "kalam"),
    ["--url", server.url, "--token", key, "-c", "SELECT CURRENT_USER()"],
    { encoding: "utf8", env: { HOME: server.folder } },
  );
  expect(printed).toContain("backend");
});

import { readFileSync } from "node:fs";
import { beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { Auth, type AuthKind, type AuthProvider } from "../../src/auth.js";
import { loadCore, TokenNeed } from "../../src/core.js";
import { Http } from "../../src/http.js";
import { TokenSource } from "../../src/tokens.js";

const EXPIRING = 1;

beforeAll(() =>
  loadCore(() =>
    WebAssembly.compile(
      readFileSync(
        new URL("../../wasm/kalam_link_wasm_bg.wasm", import.meta.url),
      ),
    ),
  ),
);

/** Returns a token that expires in an hour. `nameOf` reads its name back. */
function tokenNamed(name: string): string {
  const iat = Math.floor(Date.now() / 1_000);
  return `e30.${Buffer.from(JSON.stringify({ iat, exp: iat + 3_600 })).toString("base64url")}.${name}`;
}

const nameOf = (token: string | undefined) => token?.split(".").at(-1);

interface Call {
  path: string;
  authorization: string | undefined;
}

/** A fake server that issues numbered tokens. `expire` makes all of them due for a refresh. Tokens are given by their names. */
function source(
  auth: AuthKind | AuthProvider,
  statusFor: (call: Call) => number = () => 200,
) {
  const calls: Call[] = [];
  vi.useFakeTimers({ toFake: ["Date"] });
  onTestFinished(() => void vi.useRealTimers());
  const fetch = async (url: unknown, init?: RequestInit) => {
    const headers = init?.headers as Record<string, string>;
    const call = {
      path: new URL(String(url)).pathname,
      authorization: headers.authorization,
    };
    calls.push(call);
    const status = statusFor(call);
    const body =
      status === 200
        ? {
            access_token: tokenNamed(`a${calls.length}`),
            refresh_token: `r${calls.length}`,
          }
        : { error: "unauthorized", message: "no" };
    return new Response(JSON.stringify(body), { status });
  };
  const http = new Http(["http://server"], fetch as typeof globalThis.fetch);
  const real = new TokenSource(http, auth);
  const issued = new Map<string | undefined, string | undefined>();
  const get = async (need: number, last?: string) => {
    const token = await real.get(need, issued.get(last) ?? last);
    if (token) issued.set(nameOf(token), token);
    return nameOf(token);
  };
  const tokens = {
    get,
    begin: () => real.begin(),
    allowPassword: () => real.allowPassword(),
  };
  return { tokens, calls, expire: () => vi.advanceTimersByTime(3_600_000) };
}

test("concurrent calls share one password sign-in", async () => {
  const { tokens, calls } = source(Auth.basic("alice", "x"));
  expect(
    await Promise.all([
      tokens.get(TokenNeed.Call),
      tokens.get(TokenNeed.Call),
      tokens.get(TokenNeed.Connect),
    ]),
  ).toEqual(["a1", "a1", "a1"]);
  expect(await tokens.get(TokenNeed.Call)).toBe("a1");
  expect(calls.map(({ path }) => path)).toEqual(["/v1/api/auth/login"]);
});

test("all callers share a prefetched sign-in, and the first receives its error", async () => {
  const { tokens, calls } = source(Auth.basic("alice", "x"), () =>
    calls.length === 1 ? 401 : 200,
  );
  tokens.begin();
  tokens.begin();
  const first = [tokens.get(TokenNeed.Connect), tokens.get(TokenNeed.Call)];
  await expect(Promise.all(first)).rejects.toThrow("no");
  await expect(tokens.get(TokenNeed.Call)).rejects.toThrow("no");
  expect(calls).toHaveLength(1);
  tokens.allowPassword();
  expect(await tokens.get(TokenNeed.Connect)).toBe("a2");
  tokens.begin();
  expect(await tokens.get(TokenNeed.Call)).toBe("a2");
  expect(calls).toHaveLength(2);
});

test("an expiring token is refreshed, with the password as the fallback", async () => {
  const { tokens, calls, expire } = source(
    Auth.basic("alice", "x"),
    ({ authorization }) => (authorization === "Bearer r2" ? 401 : 200),
  );
  await tokens.get(TokenNeed.Call);
  expire();
  expect(await tokens.get(TokenNeed.Call)).toBe("a2");
  expect(calls[1]).toEqual({
    path: "/v1/api/auth/refresh",
    authorization: "Bearer r1",
  });
  expect(await tokens.get(EXPIRING, "a2")).toBe("a4");
  expect(calls.slice(2).map(({ path }) => path)).toEqual([
    "/v1/api/auth/refresh",
    "/v1/api/auth/login",
  ]);
});

test("a rejected token is replaced, unless a newer one is already cached", async () => {
  const { tokens, calls } = source(Auth.basic("alice", "x"));
  await tokens.get(TokenNeed.Call);
  expect(await tokens.get(TokenNeed.Rejected, "a1")).toBe("a2");
  expect(await tokens.get(TokenNeed.Rejected, "a1")).toBe("a2");
  expect(calls.map(({ path }) => path)).toEqual([
    "/v1/api/auth/login",
    "/v1/api/auth/refresh",
  ]);
});

test("the auth function is called for every connection, and before its token expires", async () => {
  let authCalls = 0;
  const { tokens, expire } = source(async () => {
    authCalls += 1;
    return Auth.jwt(tokenNamed(`t${authCalls}`));
  });
  expect(await tokens.get(TokenNeed.Connect)).toBe("t1");
  expect(await tokens.get(TokenNeed.Call)).toBe("t1");
  expect(await tokens.get(TokenNeed.Connect)).toBe("t2");
  expire();
  expect(await tokens.get(TokenNeed.Call)).toBe("t3");
});

test("the auth function can switch users on connect, even with a cached token", async () => {
  const credentials = [
    Auth.basic("alice", "x"),
    Auth.basic("alice", "x"),
    Auth.basic("bob", "x"),
    Auth.basic("bob", "y"),
    Auth.jwt("t"),
    Auth.basic("bob", "y"),
    Auth.none(),
    Auth.none(),
  ];
  const { tokens, calls, expire } = source(
    () => credentials.shift() ?? Auth.none(),
  );
  expect(await tokens.get(TokenNeed.Connect)).toBe("a1");
  expire();
  expect(await tokens.get(TokenNeed.Call)).toBe("a2");
  // The socket still has the first token, but another caller has fetched a newer one.
  expect(await tokens.get(TokenNeed.Connect, "a1")).toBe("a3");
  expect(await tokens.get(TokenNeed.Connect, "a3")).toBe("a4");
  expect(await tokens.get(TokenNeed.Connect, "a4")).toBe("t");
  expect(await tokens.get(TokenNeed.Call)).toBe("t");
  expect(await tokens.get(TokenNeed.Connect, "t")).toBe("a5");
  expect(await tokens.get(TokenNeed.Connect, "a5")).toBeUndefined();
  expect(await tokens.get(TokenNeed.Call)).toBeUndefined();
  expect(calls.map(({ path }) => path.split("/").at(-1))).toEqual([
    "login",
    "refresh",
    "login",
    "login",
    "login",
  ]);
});

test("an exchanged session is refreshed, also after a rejection or an outage", async () => {
  const { tokens, calls } = source(Auth.exchange("id-token"), () =>
    calls.length === 3 ? 503 : 200,
  );
  expect(await tokens.get(TokenNeed.Call)).toBe("a1");
  expect(await tokens.get(TokenNeed.Rejected, "a1")).toBe("a2");
  await expect(tokens.get(EXPIRING, "a2")).rejects.toMatchObject({
    retryable: true,
  });
  expect(await tokens.get(TokenNeed.Call)).toBe("a4");
  expect(calls).toEqual([
    { path: "/v1/api/auth/exchange", authorization: "Bearer id-token" },
    ...["r1", "r2", "r2"].map((token) => ({
      path: "/v1/api/auth/refresh",
      authorization: `Bearer ${token}`,
    })),
  ]);
});

test("a fixed token cannot be refreshed", async () => {
  const { tokens } = source(Auth.jwt("t"));
  expect(await tokens.get(TokenNeed.Call)).toBe("t");
  await expect(tokens.get(EXPIRING, "t")).rejects.toMatchObject({
    code: "TOKEN_EXPIRED",
    retryable: false,
  });
  expect(await source(Auth.none()).tokens.get(TokenNeed.Call)).toBeUndefined();
});

test("a failure of the auth function is retryable", async () => {
  const { tokens } = source(() => Promise.reject(new Error("offline")));
  await expect(tokens.get(TokenNeed.Call)).rejects.toMatchObject({
    code: "MISSING_AUTHORIZATION",
    retryable: true,
  });
});

test("a sign-in that hangs times out with a retryable error", async () => {
  const limit = new AbortController();
  const timeout = vi.spyOn(AbortSignal, "timeout");
  timeout.mockReturnValueOnce(limit.signal);
  const fetch = (_: unknown, init?: RequestInit) =>
    new Promise<Response>((_, reject) =>
      init?.signal?.addEventListener("abort", () => reject(new Error("late"))),
    );
  const http = new Http(["http://server"], fetch as typeof globalThis.fetch);
  const tokens = new TokenSource(http, Auth.basic("a", "b"));
  const token = tokens.get(TokenNeed.Call);
  await vi.waitUntil(() => timeout.mock.calls.length > 0);
  limit.abort();
  await expect(token).rejects.toMatchObject({
    code: "UNREACHABLE",
    retryable: true,
  });
  timeout.mockRestore();
});

test("a rejected token is not reported as expired", async () => {
  const { tokens, expire } = source(Auth.jwt(tokenNamed("t")));
  await expect(tokens.get(TokenNeed.Rejected, "t")).rejects.toMatchObject({
    code: "INVALID_CREDENTIALS",
  });
  expire();
  await expect(tokens.get(TokenNeed.Rejected, "t")).rejects.toMatchObject({
    code: "TOKEN_EXPIRED",
  });
});

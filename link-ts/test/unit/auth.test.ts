import { expect, test, vi } from "vitest";
import {
  Auth,
  type AuthKind,
  type AuthProvider,
  TokenSource,
} from "../../src/auth.js";
import { Http } from "../../src/http.js";

interface Call {
  path: string;
  authorization: string | undefined;
}

/** A fake server that issues numbered tokens. Tokens in `expiring` are due for a refresh. */
function source(
  auth: AuthKind | AuthProvider,
  statusFor: (call: Call) => number = () => 200,
) {
  const calls: Call[] = [];
  const expiring = new Set<string>();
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
            access_token: `a${calls.length}`,
            refresh_token: `r${calls.length}`,
          }
        : { error: "unauthorized", message: "no" };
    return new Response(JSON.stringify(body), { status });
  };
  const http = new Http(["http://server"], fetch as typeof globalThis.fetch);
  const tokens = new TokenSource(http, auth, (token) =>
    expiring.has(token) ? 0 : undefined,
  );
  return { tokens, calls, expiring };
}

test("concurrent calls share one password sign-in", async () => {
  const { tokens, calls } = source(Auth.basic("alice", "x"));
  expect(
    await Promise.all([
      tokens.get("use"),
      tokens.get("use"),
      tokens.get("dial"),
    ]),
  ).toEqual(["a1", "a1", "a1"]);
  expect(await tokens.get("use")).toBe("a1");
  expect(calls.map(({ path }) => path)).toEqual(["/v1/api/auth/login"]);
});

test("all callers share a prefetched sign-in, and the first receives its error", async () => {
  const { tokens, calls } = source(Auth.basic("alice", "x"), () =>
    calls.length === 1 ? 401 : 200,
  );
  tokens.begin();
  tokens.begin();
  const first = [tokens.get("dial"), tokens.get("use")];
  await expect(Promise.all(first)).rejects.toThrow("no");
  expect(calls).toHaveLength(1);
  expect(await tokens.get("dial")).toBe("a2");
  tokens.begin();
  expect(await tokens.get("use")).toBe("a2");
  expect(calls).toHaveLength(2);
});

test("an expiring token is refreshed, with the password as the fallback", async () => {
  const { tokens, calls, expiring } = source(
    Auth.basic("alice", "x"),
    ({ authorization }) => (authorization === "Bearer r2" ? 401 : 200),
  );
  await tokens.get("use");
  expiring.add("a1");
  expect(await tokens.get("use")).toBe("a2");
  expect(calls[1]).toEqual({
    path: "/v1/api/auth/refresh",
    authorization: "Bearer r1",
  });
  expect(await tokens.get("expiring", "a2")).toBe("a4");
  expect(calls.slice(2).map(({ path }) => path)).toEqual([
    "/v1/api/auth/refresh",
    "/v1/api/auth/login",
  ]);
});

test("a rejected token is replaced, unless a newer one is already cached", async () => {
  const { tokens, calls } = source(Auth.basic("alice", "x"));
  await tokens.get("use");
  expect(await tokens.get("refused", "a1")).toBe("a2");
  expect(await tokens.get("refused", "a1")).toBe("a2");
  expect(calls.map(({ path }) => path)).toEqual([
    "/v1/api/auth/login",
    "/v1/api/auth/login",
  ]);
});

test("the auth function is called for every connection, and before its token expires", async () => {
  let authCalls = 0;
  const { tokens, expiring } = source(async () => {
    authCalls += 1;
    return Auth.jwt(`t${authCalls}`);
  });
  expect(await tokens.get("dial")).toBe("t1");
  expect(await tokens.get("use")).toBe("t1");
  expect(await tokens.get("dial")).toBe("t2");
  expiring.add("t2");
  expect(await tokens.get("use")).toBe("t3");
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
  const { tokens, calls, expiring } = source(
    () => credentials.shift() ?? Auth.none(),
  );
  expect(await tokens.get("dial")).toBe("a1");
  expiring.add("a1");
  expect(await tokens.get("use")).toBe("a2");
  // The socket still has the first token, but another caller has fetched a newer one.
  expect(await tokens.get("dial", "a1")).toBe("a3");
  expect(await tokens.get("dial", "a3")).toBe("a4");
  expect(await tokens.get("dial", "a4")).toBe("t");
  expect(await tokens.get("use")).toBe("t");
  expect(await tokens.get("dial", "t")).toBe("a5");
  expect(await tokens.get("dial", "a5")).toBeUndefined();
  expect(await tokens.get("use")).toBeUndefined();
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
  expect(await tokens.get("use")).toBe("a1");
  expect(await tokens.get("refused", "a1")).toBe("a2");
  await expect(tokens.get("expiring", "a2")).rejects.toMatchObject({
    retryable: true,
  });
  expect(await tokens.get("use")).toBe("a4");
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
  expect(await tokens.get("use")).toBe("t");
  await expect(tokens.get("expiring", "t")).rejects.toMatchObject({
    code: "TOKEN_EXPIRED",
    retryable: false,
  });
  expect(await source(Auth.none()).tokens.get("use")).toBeUndefined();
});

test("a failure of the auth function is retryable", async () => {
  const { tokens } = source(() => Promise.reject(new Error("offline")));
  await expect(tokens.get("use")).rejects.toMatchObject({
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
  const tokens = new TokenSource(http, Auth.basic("a", "b"), () => undefined);
  const token = tokens.get("use");
  limit.abort();
  await expect(token).rejects.toMatchObject({
    code: "UNREACHABLE",
    retryable: true,
  });
  timeout.mockRestore();
});

test("a rejected token is not reported as expired", async () => {
  const { tokens, expiring } = source(Auth.jwt("t"));
  await expect(tokens.get("refused", "t")).rejects.toMatchObject({
    code: "INVALID_CREDENTIALS",
  });
  expiring.add("t");
  await expect(tokens.get("refused", "t")).rejects.toMatchObject({
    code: "TOKEN_EXPIRED",
  });
});

// Checks the errors for arguments that TypeScript would reject, and for a core that cannot load. No request leaves the process.
import { expect, onTestFinished, test, vi } from "vitest";
import { Auth, createClient } from "../../dist/node.js";
import { loadCore } from "../../src/core.js";
import { FakeSockets } from "../support/fake-sockets.js";

const url = "http://server.invalid";
const fetch = () => Promise.reject(new Error("no request is expected"));
const missing = null as never;

const invalid = (text: string) =>
  expect.objectContaining({
    code: "INVALID_INPUT",
    message: expect.stringContaining(text),
  });

test("a missing URL is named", () => {
  const error = invalid("`url` must be a string, but is undefined");
  const unset = undefined as never;
  expect(() => createClient({ url: unset })).toThrow(error);
  expect(() => createClient({ url: [url, unset] })).toThrow(error);
});

test.each([
  [Auth.jwt(missing), "the token of Auth.jwt must be a string, but is null"],
  [async () => Auth.jwt(missing), "the token of Auth.jwt"],
  [Auth.exchange(missing), "the token of Auth.exchange"],
  [
    Auth.basic("ada", 1234 as never),
    "password of Auth.basic must be a string, but is of type number",
  ],
  [() => missing, "`auth` must be Auth.basic"],
])(
  "incomplete credentials fail queries and live queries (%#)",
  async (auth, text) => {
    const { WebSocket } = new FakeSockets();
    const client = createClient({ url, auth, fetch, WebSocket });
    onTestFinished(() => client.disconnect());
    await expect(client.query("SELECT 1")).rejects.toThrow(invalid(text));
    await expect(client.live("SELECT 1").ready()).rejects.toThrow(
      invalid(text),
    );
  },
);

test("SQL that is not a string is rejected", async () => {
  const { WebSocket } = new FakeSockets();
  const client = createClient({ url, fetch, WebSocket });
  const error = invalid("the SQL must be a string, but is null");
  expect(() => client.live(missing)).toThrow(error);
  await expect(client.follow(missing, () => {})).rejects.toThrow(error);
  await expect(client.query(missing)).rejects.toThrow(error);
  expect(client.getSubscriptionCount()).toBe(0);
});

test.each([
  [
    "WebAssembly.compile(): Compiling or instantiating WebAssembly module violates the following Content Security policy directive",
    true,
  ],
  ["call to WebAssembly.compile() blocked by CSP", true],
  ["WebAssembly is not defined", false],
  ["DecompressionStream is not defined", false],
])(
  "a failure to load blames only a policy that caused it: %s",
  async (message, isPolicy) => {
    await expect(
      loadCore(() => Promise.reject(new Error(message))),
    ).rejects.toMatchObject({
      code: "UNSUPPORTED",
      message: expect.stringContaining(message),
      hint: isPolicy ? expect.stringContaining("wasm-unsafe-eval") : undefined,
    });
  },
);

test("a mock of the global fetch applies to an existing client", async () => {
  const client = createClient({ url });
  const mock = vi.fn(async () =>
    Response.json({ status: "success", results: [], took: 0 }),
  );
  vi.stubGlobal("fetch", mock);
  onTestFinished(() => void vi.unstubAllGlobals());
  await client.query("SELECT 1");
  expect(mock).toHaveBeenCalledOnce();
});

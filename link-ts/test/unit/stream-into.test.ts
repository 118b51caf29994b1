// Tests how many requests the streams of one client need.
import { expect, onTestFinished, test, vi } from "vitest";
import { Auth, createClient } from "../../dist/node.js";

test("a tick of 2,000 answers for different users needs four requests", async () => {
  const sizes: number[] = [];
  const client = createClient({
    url: "http://127.0.0.1",
    auth: Auth.none(),
    fetch: async (_, init) => {
      const { rows } = JSON.parse(String(init?.body));
      if (rows) sizes.push(rows.length);
      const body = rows
        ? { counts: rows.map(() => 1) }
        : { status: "success", results: [{ row_count: 1 }] };
      return {
        status: 200,
        text: async () => JSON.stringify(body),
      } as Response;
    },
  });
  await client.query("SELECT 1");
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => void vi.useRealTimers());
  const end = new Promise((resolve) => setTimeout(resolve, 75));
  async function* tokens() {
    yield* "ab";
    await end;
  }
  const streams = Array.from({ length: 2_000 }, (_, id) =>
    client.as(`user${id}`).streamInto("notes", { id }, "body", tokens()),
  );
  await vi.advanceTimersByTimeAsync(75);
  expect(new Set(await Promise.all(streams))).toEqual(new Set(["ab"]));
  expect(sizes).toEqual([512, 512, 512, 464]);
  expect(vi.getTimerCount()).toBe(0);
});

test("a stream that starts during an outage retries, once the server has been reached", async () => {
  const reachable = [false, true, false, true];
  const client = createClient({
    url: "http://127.0.0.1",
    auth: Auth.none(),
    fetch: async () => {
      if (!reachable.shift()) throw new TypeError("fetch failed");
      return Response.json({ status: "success", results: [{ row_count: 1 }] });
    },
  });
  const stream = () => client.streamInto("notes", { id: 1 }, "body", ["a"]);
  await expect(stream()).rejects.toMatchObject({ code: "UNREACHABLE" });
  expect([await stream(), await stream()]).toEqual(["a", "a"]);
  expect(reachable).toEqual([]);
});

test.each([
  [1, 20],
  [4_000_000, 5],
])(
  "a stream of %i characters has %i ticks per second",
  async (length, ticks) => {
    let writes = 0;
    const client = createClient({
      url: "http://127.0.0.1",
      auth: Auth.none(),
      fetch: async () => {
        writes += 1;
        const body = { status: "success", results: [{ row_count: 1 }] };
        return {
          status: 200,
          text: async () => JSON.stringify(body),
        } as Response;
      },
    });
    await client.query("SELECT 1");
    vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
    onTestFinished(() => void vi.useRealTimers());
    async function* tokens() {
      yield "x".repeat(length);
      for (let count = 0; count < 300; count += 1)
        yield await new Promise<string>((resolve) =>
          setTimeout(resolve, 10, "x"),
        );
    }
    const stream = client.streamInto("notes", { id: 1 }, "body", tokens());
    await vi.advanceTimersByTimeAsync(1_005);
    writes = 0;
    await vi.advanceTimersByTimeAsync(1_000);
    expect(writes).toBe(ticks);
    await vi.advanceTimersByTimeAsync(1_000);
    await stream;
  },
);

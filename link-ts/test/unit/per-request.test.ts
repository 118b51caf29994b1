// Checks which connections a client in Cloudflare Workers discards. The packaging tests run it in the real workerd.
import { expect, onTestFinished, test, vi } from "vitest";
import type { Connection } from "../../src/connection.js";
import { perRequest } from "../../src/per-request.js";

test("a connection is discarded when it is unused, or when its request has stopped running timers", () => {
  let request = "first";
  vi.useFakeTimers();
  vi.stubGlobal("WebSocketPair", function createPair() {
    const owner = request;
    const socket = {
      get readyState() {
        if (owner !== request) throw new Error("another request's socket");
        return 1;
      },
    };
    return [socket];
  });
  onTestFinished(() => void vi.useRealTimers().unstubAllGlobals());
  const abandoned: string[] = [];
  const create = () => {
    const owner = request;
    const connection = {
      isInUse: owner !== "unused",
      get activeUntil() {
        return owner === "running" ? performance.now() : 0;
      },
      copySettings: () => {},
      abandon: () => abandoned.push(owner),
    };
    return { connection: connection as unknown as Connection };
  };
  const current = perRequest(create(), create);
  const partsOf = (name: string) => {
    request = name;
    return current();
  };
  const kept = ["first", "running"].map(partsOf);
  for (const name of ["unused", "ended"]) partsOf(name);
  expect(abandoned).toEqual([]);

  vi.advanceTimersByTime(10_000);
  partsOf("later");
  expect(abandoned).toEqual(["unused"]);
  vi.advanceTimersByTime(60_000);
  partsOf("last");
  expect(abandoned).toEqual(["unused", "ended", "later"]);
  expect(partsOf("first")).toBe(kept[0]);
  expect(partsOf("running")).toBe(kept[1]);
});

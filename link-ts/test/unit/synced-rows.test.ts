import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { ARRIVAL_MAX_MS, SyncedRows } from "../../src/synced-rows.js";
import type { Row } from "../../src/types.js";

beforeEach(() => {
  vi.useFakeTimers();
});

afterEach(() => {
  vi.useRealTimers();
});

const rows = () => new SyncedRows<Row>(({ id }) => String(id));

/** Tracks whether a promise has resolved. */
function watch(promise: Promise<void>): () => boolean {
  let isResolved = false;
  void promise.then(() => {
    isResolved = true;
  });
  return () => isResolved;
}

test("the timeout for a stored row runs only while the query is live", async () => {
  const synced = rows();
  synced.wake("offline");
  const isResolved = watch(synced.arrival("1", { _seq: "5" }));
  await vi.advanceTimersByTimeAsync(2 * ARRIVAL_MAX_MS);
  expect(isResolved()).toBe(false);
  synced.wake("live");
  await vi.advanceTimersByTimeAsync(ARRIVAL_MAX_MS - 1);
  expect(isResolved()).toBe(false);
  await vi.advanceTimersByTimeAsync(1);
  expect(isResolved()).toBe(true);
});

test("the timeout for a deleted row starts with the response", async () => {
  const synced = rows();
  synced.take([{ kind: "reset", rows: [{ id: 1, _seq: "1" }] }]);
  let respond = () => {};
  const responded = new Promise<void>((resolve) => {
    respond = resolve;
  });
  const isResolved = watch(synced.gone("1", responded));
  await vi.advanceTimersByTimeAsync(2 * ARRIVAL_MAX_MS);
  expect(isResolved()).toBe(false);
  respond();
  await vi.advanceTimersByTimeAsync(ARRIVAL_MAX_MS);
  expect(isResolved()).toBe(true);
});

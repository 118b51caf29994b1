import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { expect, test } from "vitest";
import { type Mutation, RowWriteQueue } from "../../src/row-write-queue.js";
import { until } from "../support/server.js";

type Type = Mutation["type"];

/** Creates writes whose responses and completion the test controls. */
function writes() {
  const queue = new RowWriteQueue();
  const log: string[] = [];
  const settlers = new Map<string, (error?: Error) => void>();
  const wait = (name: string) => {
    log.push(name);
    return new Promise<void>((resolve, reject) =>
      settlers.set(name, (error) => (error ? reject(error) : resolve())),
    );
  };
  const write = (name: string, type: Type, ...keys: string[]) => {
    const taken = queue.take(
      keys.map((key) => ({ key, type })),
      () => wait(`send ${name}`),
      async (response) => {
        await response;
        await wait(`end ${name}`);
      },
    );
    taken.then(
      () => log.push(`${name} is over`),
      ({ message }) => log.push(`${name}: ${message}`),
    );
  };
  /** Returns the events that follow from this step. */
  const after = async (name?: string, error?: Error) => {
    log.length = 0;
    if (name) settlers.get(name)?.(error);
    await new Promise((resolve) => setTimeout(resolve));
    return log.slice();
  };
  return { write, after };
}

test("a write is sent after earlier writes to its rows get a response, and finishes after them", async () => {
  const { write, after } = writes();
  write("first", "insert", "a");
  write("other", "update", "b");
  write("both", "delete", "a", "b");
  write("third", "update", "c");
  expect(await after()).toEqual(["send first", "send other", "send third"]);
  expect(await after("send first")).toEqual(["end first"]);
  expect(await after("send other")).toEqual(["end other", "send both"]);
  expect(await after("send both")).toEqual([]);
  expect(await after("end first")).toEqual(["first is over"]);
  expect(await after("end other")).toEqual(["other is over", "end both"]);
  expect(await after("end both")).toEqual(["both is over"]);
});

test("a rejected update does not block the next write, but a rejected insert fails later writes to its row", async () => {
  const { write, after } = writes();
  const failure = new Error("no");
  write("update", "update", "a");
  write("next", "update", "a");
  write("insert", "insert", "b");
  write("change", "update", "b");
  write("delete", "delete", "b");
  await after();
  expect(await after("send update", failure)).toEqual([
    "update: no",
    "send next",
  ]);
  expect(await after("send insert", failure)).toEqual([
    "insert: no",
    "change: no",
    "delete: no",
  ]);
  write("again", "insert", "b");
  expect(await after()).toEqual(["send again"]);
});

test("a row is forgotten once its writes have finished", async () => {
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc") as () => void;
  const queue = new RowWriteQueue();
  const write = async () => {
    const key = {};
    const done = async () => {};
    const take = () => queue.take([{ key, type: "update" }], done, done);
    await Promise.all([take(), take()]);
    return new WeakRef(key);
  };
  const key = await write();
  await until(() => {
    collect();
    return key.deref() === undefined;
  }, "the key collected");
  // The queue itself was not garbage collected.
  expect(queue).toBeDefined();
});

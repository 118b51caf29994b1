// The settings, the model and the exchange with measure-streaming.py that its Node programs share.
import { once } from "node:events";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { connectMinimalRedis } from "./minimal-redis.mjs";

const input = createInterface({ input: process.stdin });
input.on("close", () => process.exit());
const lines = input[Symbol.asyncIterator]();

export const receive = async () => JSON.parse((await lines.next()).value);
export const respond = (message) => console.log(JSON.stringify(message));
export const settings = await receive();

/** Returns the milliseconds of the monotonic clock, which all processes share. */
export const now = () => Number(process.hrtime.bigint()) / 1e6;

/** Returns when a token is due after the start. Delays count from then, so that a busy worker cannot hide them. */
export function dueMs(load, number, index) {
  // The starts are spread over two tokens, which is one pause at the default rate.
  return ((index + (2 * number) / load.answers) * 1_000) / load.rate;
}

export async function connectRedis() {
  if (settings.stack === "redis-minimal")
    return connectMinimalRedis(settings.redis);
  const Redis = createRequire(import.meta.url)(settings.ioredis);
  const redis = new Redis(settings.redis);
  await once(redis, "ready");
  return redis;
}

/** Resolves when the rows of a live query satisfy a condition. */
export async function until(live, condition) {
  if (condition(live.rows)) return;
  const { promise, resolve } = Promise.withResolvers();
  const stop = live.onRows((rows) => condition(rows) && resolve());
  await promise;
  stop();
}

async function* model(load, number, start) {
  let from = number;
  for (let index = 0; index < load.tokens; index += 1) {
    const wait = start + dueMs(load, number, index) - now();
    if (wait > 0 && !(load.lockstep && index > 0)) await sleep(Math.ceil(wait));
    const to = number + load.prefix + (index + 1) * load.width;
    yield load.text.slice(from, to);
    from = to;
  }
}

/** Calls `answer(load, number, tokens)` for all answers of each load. */
export async function work(answer) {
  for (;;) {
    const load = await receive();
    respond("ready");
    const start = await receive();
    await Promise.all(
      Array.from({ length: load.answers }, (_, number) =>
        answer(load, number, model(load, number, start)),
      ),
    );
    respond("done");
  }
}

// Streams each answer to Redis, to Electric's server, or directly to the gateway. Like KalamDB's clients, it gathers tokens for 50 ms.
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { WebSocket } from "ws";
import { connectAppender } from "./electric.mjs";
import { connectRedis, settings, work } from "./model.mjs";

const PAUSE_MS = 50;

/** Gives each answer its own stream and its own pauses. */
function streamPerAnswer(redis) {
  return work(async ({ id }, number, tokens) => {
    const key = `/${id}/${number}`;
    let unwritten = "";
    let writing;
    const catchUp = async () => {
      while (unwritten) {
        const text = unwritten;
        unwritten = "";
        await Promise.all([
          redis.xadd(key, "*", "text", text),
          sleep(PAUSE_MS),
        ]);
      }
      writing = undefined;
    };
    for await (const token of tokens) {
      unwritten += token;
      writing ??= catchUp();
    }
    await writing;
  });
}

/** Calls `send` once per tick, with the key and the new text of each answer. */
function oneTimer(send) {
  const unwritten = new Map();
  setInterval(() => {
    if (unwritten.size > 0) send([...unwritten]);
    unwritten.clear();
  }, PAUSE_MS);
  return work(async ({ id }, number, tokens) => {
    const key = `/${id}/${number}`;
    for await (const token of tokens)
      unwritten.set(key, (unwritten.get(key) ?? "") + token);
  });
}

if (settings.stack === "relay") {
  const socket = new WebSocket(`${settings.gateway}/worker`);
  await once(socket, "open");
  await oneTimer((batch) => socket.send(JSON.stringify(batch)));
} else if (settings.stack === "electric") {
  // The server handles a connection's requests one at a time, so only appends on different connections share an fsync.
  const appenders = [];
  await oneTimer((batch) => {
    for (const [key, text] of batch) {
      const number = Number(key.slice(key.lastIndexOf("/") + 1));
      appenders[number] ??= connectAppender(settings.electric);
      appenders[number](key, text);
    }
  });
} else {
  const redis = await connectRedis();
  if (settings.stack === "redis") await streamPerAnswer(redis);
  else if (settings.stack === "redis-minimal")
    await oneTimer((batch) => {
      for (const [key, text] of batch) redis.xadd(key, "*", "text", text);
    });
  else
    await oneTimer((batch) =>
      redis.xadd("answers", "*", "batch", JSON.stringify(batch)),
    );
}

// Follows and checks each answer on its own connection, and reports the delays of the tokens.
import { once } from "node:events";
import { Auth, createClient } from "kalam-link";
import { WebSocket } from "ws";
import { createAndFollow } from "./electric.mjs";
import { dueMs, now, receive, respond, settings } from "./model.mjs";

/** Comparing the whole text after every update would be a large part of the measured CPU time. */
const UPDATES_PER_COMPARISON = 32;

const services = settings.urls?.map((url) =>
  createClient({ url, auth: Auth.jwt(settings.token) }),
);

/** Calls `show` with the whole answer after each update. Returns a function that disconnects. */
async function subscribe(id, number, show) {
  if (services) {
    const client = services[number % services.length].connectAs(
      `user${number}`,
    );
    const live = client.live(`SELECT * FROM turns WHERE id = ${id}`);
    await live.ready();
    live.onRows(([{ answer }]) => show(answer));
    return () => client.disconnect();
  }
  let answer = "";
  const append = (text) => {
    answer += text;
    show(answer);
  };
  if (settings.electric)
    return createAndFollow(`${settings.electric}/${id}/${number}`, append);
  const socket = new WebSocket(`${settings.gateway}/${id}/${number}`);
  await once(socket, "message");
  socket.on("message", append);
  return () => socket.close();
}

/** Returns the memory in use. `external` includes the memory of WebAssembly. */
function memory() {
  // The second collection accounts for the buffers that the first has freed.
  globalThis.gc();
  globalThis.gc();
  const { heapUsed, external, rss } = process.memoryUsage();
  return { retained: heapUsed + external, rss };
}

function summarize(delays) {
  const at = (sorted, share) => sorted[Math.floor(share * sorted.length)];
  const quarter = Math.ceil(delays.length / 4);
  const growth =
    at(delays.slice(-quarter).sort(), 0.5) -
    at(delays.slice(0, quarter).sort(), 0.5);
  delays.sort();
  return { median: at(delays, 0.5), p99: at(delays, 0.99), growth };
}

/** Follows the answers of one load. Returns the functions that disconnect. */
async function follow(load) {
  const delays = new Float64Array(load.answers * load.tokens);
  const disconnects = [];
  let [count, updates] = [0, 0];
  const { promise: finished, resolve: finish } = Promise.withResolvers();
  for (let number = 0; number < load.answers; number += 1) {
    let [index, length] = [0, 0];
    const show = (answer) => {
      if (answer.length === length) return;
      const tokens = (answer.length - load.prefix) / load.width;
      updates += 1;
      const compares =
        tokens === load.tokens || updates % UPDATES_PER_COMPARISON === 0;
      if (
        !Number.isInteger(tokens) ||
        tokens <= index ||
        tokens > load.tokens ||
        (compares && answer !== load.text.slice(number, number + answer.length))
      ) {
        // The client would catch an exception.
        console.error(`answer ${number} is wrong after token ${index}`);
        process.exit(1);
      }
      length = answer.length;
      for (const time = now(); index < tokens; index += 1)
        delays[count++] = time - dueMs(load, number, index);
      if (count === delays.length) finish();
    };
    disconnects.push(await subscribe(load.id, number, show));
  }
  const before = load.lockstep && memory();
  respond("ready");
  const start = await receive();
  await finished;
  if (before) {
    const { retained, rss } = memory();
    respond({
      updates,
      retained: retained - before.retained,
      rss: rss - before.rss,
    });
  } else respond({ updates, ...summarize(delays.map((time) => time - start)) });
  return disconnects;
}

for (let disconnects = []; ;) {
  const load = await receive();
  await Promise.all(disconnects.map((disconnect) => disconnect()));
  disconnects = await follow(load);
}

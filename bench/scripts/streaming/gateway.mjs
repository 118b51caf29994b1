// Forwards each answer to its WebSocket: from its own Redis stream, from one stream of all answers, or from the worker.
import { WebSocketServer } from "ws";
import { connectRedis, respond, settings } from "./model.mjs";

const sockets = new Map();

function distribute(batch) {
  for (const [key, text] of JSON.parse(batch)) sockets.get(key).send(text);
}

/** Calls `forward` with each entry of a stream. A blocking read needs its own connection. */
async function follow(redis, key, forward) {
  for (let last = "0"; ; ) {
    const [[, entries]] = await redis.xread("BLOCK", 0, "STREAMS", key, last);
    for (const [id, [, value]] of entries) {
      forward(value);
      last = id;
    }
  }
}

if (settings.stack === "redis-tuned")
  follow(await connectRedis(), "answers", distribute);

const server = new WebSocketServer({ host: "127.0.0.1", port: 0 }, () =>
  respond(server.address().port),
);
server.on("connection", async (socket, { url }) => {
  if (url === "/worker") socket.on("message", distribute);
  else if (settings.stack === "redis")
    follow(await connectRedis(), url, (text) => socket.send(text));
  else sockets.set(url, socket);
  socket.send("ready");
});

// Follows each answer on its own WebSocket. Prints the median delay, the 99th percentile and the number of tokens.
import { once } from "node:events";
import { Auth, createClient } from "kalam-link";
import { WebSocket } from "ws";
import { now, numbers, settings } from "./model.mjs";

const delays = [];

function receive(text) {
  const time = now();
  for (const due of text.split(" ").slice(0, -1))
    delays.push(time - Number(due));
  if (delays.length < settings.answers * settings.tokens) return;
  const sorted = Float64Array.from(delays).sort();
  const percentile = (share) => sorted[Math.floor(share * sorted.length)];
  console.log(
    JSON.stringify([percentile(0.5), percentile(0.99), delays.length]),
  );
}

const service =
  settings.url &&
  createClient({ url: settings.url, auth: Auth.jwt(settings.token) });
for (const number of numbers) {
  if (service) {
    const live = service
      .connectAs(`user${number}`)
      .live("SELECT answer FROM turns WHERE id = 1");
    await live.ready();
    let length = 0;
    live.onRows(([{ answer }]) => {
      receive(answer.slice(length));
      length = answer.length;
    });
  } else {
    const socket = new WebSocket(`ws+unix:${settings.socket}:/${number}`);
    socket.on("message", (text) => receive(String(text)));
    await once(socket, "open");
  }
}
console.log("ready");

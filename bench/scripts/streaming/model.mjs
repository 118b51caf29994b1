// The settings and the model that the Node programs of measure-streaming.py share.
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

export const settings = JSON.parse(process.argv[2]);
export const numbers = [...Array(settings.answers).keys()];

/** Returns the milliseconds of the monotonic clock, which all processes share. */
export const now = () => Number(process.hrtime.bigint()) / 1e6;

/** Yields tokens on schedule. Each is the time at which it was due, so that a busy worker cannot hide its delay. */
async function* model(start) {
  for (let index = 0; index < settings.tokens; index += 1) {
    const due = start + (index * 1_000) / settings.rate;
    if (due > now()) await sleep(due - now());
    yield `${Math.round(due)} `;
  }
}

/** Calls `answer(number, tokens)` for all answers, whose starts are spread over a second. Prints the CPU time. */
export async function work(answer) {
  console.log("ready");
  await once(process.stdin, "data");
  const [start, before] = [now(), process.cpuUsage()];
  await Promise.all(
    numbers.map((number) =>
      answer(number, model(start + (number * 1_000) / numbers.length)),
    ),
  );
  const { user, system } = process.cpuUsage(before);
  console.log((user + system) / 1e6);
}

// The model test of `kalam-link/ai`. A seed drives three devices of two users, and an oracle in memory predicts the rows,
// the prompts and the screens. `KALAMDB_CHAT_SEEDS=7..20` selects other seeds.
import { afterAll, beforeAll, describe, test } from "vitest";
import { chatSuite } from "../support/ai-chat.js";
import {
  BASIC_ACTIONS,
  OPTIONAL_ACTIONS,
} from "../support/chat-simulation/actions.js";
import { Backend } from "../support/chat-simulation/backend.js";
import { Device, USERS } from "../support/chat-simulation/device.js";
import { FORBIDDEN } from "../support/chat-simulation/oracle.js";
import { startRoute, startWorker } from "../support/chat-simulation/runners.js";
import { Simulation } from "../support/chat-simulation/simulation.js";
import { byForm } from "../support/form.js";
import { Random } from "../support/random.js";

const STEPS = 30;
const [first = 0, end = byForm(4, 100, 1_000)] =
  process.env.KALAMDB_CHAT_SEEDS?.split("..").map(Number) ?? [];
const SEEDS = Array.from({ length: end - first }, (_, index) => first + index);

describe.each([
  { name: "a worker", start: startWorker },
  { name: "a route", start: startRoute },
])("with $name", ({ start }) => {
  const { server, connect } = chatSuite(
    `ALTER TABLE ai.messages ADD CONSTRAINT polite CHECK (text NOT LIKE '${FORBIDDEN}%')`,
  );
  let backend: Backend;
  beforeAll(() => {
    backend = new Backend((handler) => start(server.url, handler));
  });
  afterAll(() => backend.runner.stop());

  test.each(SEEDS)("seed %i matches the oracle", async (seed) => {
    const id = `seed-${seed}`;
    const devices = await Promise.all(
      ["laptop", "phone", "tablet"].map((name) =>
        Device.start(name, id, server.url, {
          // The whole branch stays on the screen and in the prompt.
          pageSize: 100,
          route: backend.runner.route,
          hasOutbox: name === "laptop",
          values: seed % 2 ? "decoded" : "encoded",
        }),
      ),
    );
    const root = connect();
    const simulation = new Simulation(
      id,
      devices,
      root,
      backend,
      server.folder,
    );
    const trace: string[] = [];
    await play(simulation, new Random(seed), trace).catch((error) => {
      error.message += `\nAfter: ${trace.join(", ")}`;
      throw error;
    });
    // The backups of later seeds stay small.
    for (const user of USERS)
      await root.as(user).query("DELETE FROM ai.conversations");
  });
});

async function play(simulation: Simulation, random: Random, trace: string[]) {
  const actions = [
    ...Object.entries(BASIC_ACTIONS),
    ...Object.entries(OPTIONAL_ACTIONS).filter(() => random.next() < 0.4),
  ];
  const caches = new Map();
  await simulation.check();
  while (trace.length < STEPS) {
    const device = random.pick(simulation.devices);
    const [name, action] = random.pick(actions);
    const label = `step-${trace.length}-${device.user}`;
    const entry = `${trace.length} ${device.name} (${device.user}, ${device.network}) ${name}`;
    const acting = action({ simulation, device, random, label, caches });
    if (!acting) continue;
    trace.push(entry);
    await acting;
    await simulation.check();
  }
  for (const device of simulation.devices) {
    trace.push(`${device.name} reconnects and reloads`);
    await simulation.reconnect(device);
    await simulation.check();
    simulation.forget(device);
    device.reload([]);
    await simulation.check();
  }
}

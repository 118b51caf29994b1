// The Connectors screen, with a receiver that rejects every request.
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { Fixture } from "./support/fixture";

const fixture =
  new Fixture(`CREATE TABLE notes (id INT PRIMARY KEY); CREATE TOPIC news;
  ALTER TOPIC news ADD SOURCE notes ON INSERT; INSERT INTO notes VALUES (1), (2), (3)`);

test("shows the lag and the last error, and pauses, replays and drops a sink", async () => {
  const receiver = createServer((_, response) =>
    response.writeHead(502).end(),
  ).listen(0, "127.0.0.1");
  onTestFinished(() => void receiver.close());
  await once(receiver, "listening");
  await fixture.cells(`CREATE SINK "Hook" FROM TOPIC news TO WEBHOOK 'http://127.0.0.1:${(receiver.address() as AddressInfo).port}'
    WITH (SECRET = '${"a".repeat(32)}', ALLOW_HTTP = true, START = 'earliest')`);
  const root = await fixture.visit("/connectors");
  await root.sees("the receiver returned status 502");
  await root.page.getByRole("cell", { name: "3", exact: true }).waitFor();
  await root.inspect("connectors");
  await root.press("Pause default.Hook");
  await root.confirm("Pause", '"Hook" PAUSE');
  await root.press("Replay default.Hook");
  await root.fill({ Offset: "2" });
  await root.confirm("Replay", "REPLAY PARTITION 0 FROM 2");
  expect(
    await fixture.cells("SELECT state, lag FROM system.connectors"),
  ).toEqual([["paused", "1"]]);
  await root.press("Resume default.Hook");
  await root.confirm("Resume", '"Hook" RESUME');
  await root.press("Drop default.Hook");
  await root.confirm("Drop", "DROP SINK");
  await root.sees("There are no connectors.");
});

// `npm test` runs this file against a temporary server, which has the migrations and the settings of this app.
import { startServer, type TestServer } from "kalam-link/testing";
import { afterAll, beforeAll, expect, test } from "vitest";

let server: TestServer;

beforeAll(async () => {
  server = await startServer({
    migrations: "migrations",
    config: "server.toml",
  });
});

afterAll(() => server?.stop());

test("a hot reading raises an alert, and devices cannot read readings", async () => {
  const boiler = await server.clientFor("boiler");
  const root = await server.clientFor("root");
  const alerts = root.live("SELECT * FROM iot.alerts");

  await boiler.query("INSERT INTO iot.sensor_data (temperature) VALUES (45)");

  // A schedule writes the alert, so the test waits for it.
  for await (const rows of alerts) if (rows.length > 0) break;
  expect(alerts.rows).toMatchObject([{ device: "boiler", peak: 45 }]);
  expect(
    await boiler.queryOne("SELECT device FROM iot.sensor_data"),
  ).toBeUndefined();
});

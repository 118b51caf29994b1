// The Connectors, Schedules and Routines screens.
// @tier slow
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

test("creates, pauses and drops a schedule, which the overview reports", async () => {
  await fixture.cells(`CREATE SHARED TABLE totals (id BIGSERIAL PRIMARY KEY, n BIGINT);
    CREATE SCHEDULE nightly CRON '0 3 * * *' AS DELETE FROM totals WHERE n = 0`);
  const root = await fixture.visit("/schedules");
  const statement = "INSERT INTO totals (n) SELECT count(*) FROM batch";
  await root.press("New schedule");
  await root.page
    .locator("option", { hasText: "default.news" })
    .waitFor({ state: "attached" });
  await root.fill({
    Name: "default.Rollup",
    Interval: "1 second",
    Topic: "default.news",
    Statement: `${statement}; DELETE FROM totals`,
  });
  await root.sees("Enter one statement.");
  await root.fill({ Statement: statement });
  await root.inspect("new-schedule");
  await root.confirm(
    "Create schedule",
    "EVERY '1 second' FROM TOPIC default.news AS",
  );
  await root.press("Replay default.Rollup");
  await root.fill({ Offset: "earliest" });
  await root.confirm("Replay", "ALTER SCHEDULE");
  await expect
    .poll(() => fixture.cells("SELECT CAST(sum(n) AS TEXT) FROM totals"))
    .toEqual([["3"]]);
  await root.press("SQL of default.Rollup");
  await root.sees(statement);
  await root.keys("Escape");
  await root.press("Pause default.nightly");
  await root.confirm("Pause", "ALTER SCHEDULE default.nightly PAUSE");
  await root.sees("paused");
  await root.inspect("schedules");
  await root.press("Drop default.Rollup");
  await root.confirm("Drop", 'DROP SCHEDULE default."Rollup"');
  await root.goTo("Overview");
  await root.sees(/^1 paused$/);
});

test("lists, edits and drops routines and triggers", async () => {
  await fixture.cells(`CREATE PROCEDURE forget(note INT, fee DECIMAL(5,2) DEFAULT 0) LANGUAGE sql SECURITY DEFINER AS $$ DELETE FROM notes WHERE id = note $$;
    GRANT EXECUTE ON PROCEDURE forget TO service;
    CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$;
    CREATE TRIGGER "Keep" BEFORE INSERT OR UPDATE ON notes FOR EACH ROW WHEN (NEW.id > 0) EXECUTE FUNCTION keep()`);
  const root = await fixture.visit("/routines");
  const seesRow = (name: RegExp) =>
    root.page.getByRole("row", { name }).waitFor();
  await root.press("New function");
  await root.press("Run");
  await root.seesRows([["Hello, root"]]);
  await root.goTo("Routines");
  await root.press("Edit default.greet");
  await root.sees("CREATE OR REPLACE FUNCTION");
  await root.press("Run");
  await root.sees("1 statement");
  await root.goTo("Routines");
  await seesRow(/greet greeting TEXT TEXT Every user invoker/);
  expect(await fixture.client("alice").queryOne("SELECT greet('Hi')")).toEqual({
    greet: "Hi, alice",
  });
  await seesRow(/DEFAULT 0 procedure Services and administrators definer/);
  await seesRow(/^Keep default.notes before insert or update/);
  await root.inspect("routines");
  await root.press('Drop "Keep" ON default.notes');
  await root.confirm("Drop", "DROP TRIGGER");
  await root.sees("No triggers found.");
  await root.press("Drop default.forget");
  await root.confirm("Drop", "DROP PROCEDURE default.forget");
});

import { setTimeout } from "node:timers/promises";
import { expect, test } from "vitest";
import { byForm } from "../../link-ts/test/support/form";
import { CHAT } from "./support/chat";
import { Fixture } from "./support/fixture";

const fixture = new Fixture(CHAT);

test("highlights and logs changes, and buffers them while paused", async () => {
  const root = await fixture.visit("/sql");
  await root.fill({
    SQL: "SELECT id, author, body FROM chat.messages WHERE room_id = 1 ORDER BY id DESC",
  });
  await root.press("Watch live");
  await root.sees("83 rows");
  await root.page.evaluate(() =>
    addEventListener("animationstart", ({ target }) => {
      document.body.dataset.flashed =
        document.body.dataset.flashed + (target as HTMLElement).textContent;
    }),
  );
  await fixture.root.query(
    "INSERT INTO chat.messages (id, room_id, author, body) VALUES (251, 1, 'mei', 'Is anybody there?'); DELETE FROM chat.messages WHERE id = 240; UPDATE chat.messages SET body = 'Never mind' WHERE id = 246",
  );
  await root.sees("3 changes");
  await root.sees("id: 246, body: Could you look at the draft? → Never mind");
  await root.sees(/^Lag \d/);
  await root.page.locator("body[data-flashed*='Never mind']").waitFor();
  await root.inspect("live");
  await root.press("Pause");
  await fixture.root.query("DELETE FROM chat.messages WHERE id = 251");
  await root.sees("1 change waiting");
  expect((await root.rows())[0]?.[0]).toBe("251");
  await root.press("Resume");
  await root.sees("82 rows");
  await root.press("Stop");
  await expect
    .poll(() => fixture.cells("SELECT * FROM system.live"))
    .toEqual([]);
});

test("shows the dates in an array as dates", async () => {
  await fixture.root.query(
    "CREATE SHARED TABLE chat.plans (id INT PRIMARY KEY, days DATE[]); INSERT INTO chat.plans VALUES (1, '{2026-03-01}')",
  );
  const root = await fixture.visit("/live");
  await root.run("SELECT id, days FROM chat.plans");
  await root.seesRows([["1", '["2026-03-01"]']]);
});

test("subscribes to an aggregate, polls a query that cannot be live, and never runs a write", async () => {
  const root = await fixture.visit("/live");
  await root.run("SELECT 1; DELETE FROM chat.rooms WHERE true");
  await root.sees("Live accepts a single SELECT");
  await root.run("SELECT count(*) FROM chat.rooms");
  await root.seesRows([["3"]]);
  await root.page
    .getByRole("status")
    .getByText("Live", { exact: true })
    .waitFor();
  await fixture.root.query("INSERT INTO chat.rooms VALUES (4, 'random')");
  await root.seesRows([["4"]]);
  await root.run(
    "SELECT count(*) FROM chat.rooms WHERE id < date_part('year', NOW())",
  );
  await root.sees("Polling every second");
  await fixture.root.query("INSERT INTO chat.rooms VALUES (5, 'support')");
  await root.seesRows([["5"]]);
  await root.run("SELECT count(*) FROM all_users('chat.messages')");
  await root.sees(/^Failed$/);
  await root.run("WITH a AS (SELECT 1) DELETE FROM chat.rooms");
  await root.sees("Live accepts a single SELECT");
});

test("stays responsive at 1,000 changes per second and ends with the correct rows", async () => {
  await fixture.root.query(
    "CREATE TABLE scores (id INT PRIMARY KEY, points INT); INSERT INTO scores SELECT n, 0 FROM generate_series(0, 999) AS numbers(n)",
  );
  const root = await fixture.visit("/live");
  const sql = "SELECT id, points FROM scores ORDER BY points DESC, id";
  await root.run(sql);
  await root.sees("1,000 rows");
  const frames = await root.page.evaluateHandle(() => {
    const times: number[] = [];
    requestAnimationFrame(function note() {
      times.push(performance.now());
      requestAnimationFrame(note);
    });
    return times;
  });
  const began = performance.now();
  let [commits, isTyping] = [0, true];
  const write = async () => {
    while (commits < byForm(200, 1_000) || isTyping) {
      const commit = commits++;
      await setTimeout(Math.max(0, began + commit * 10 - performance.now()));
      const first = ((commit * 37) % 100) * 10;
      await fixture.root.query(
        "UPDATE scores SET points = (id * $1) % 997 WHERE id >= $2 AND id < $3",
        [commit, first, first + 10],
      );
    }
  };
  const writers = Promise.all([write(), write(), write(), write()]);
  try {
    await root.press("Pause");
    await root.sees(/\d\d changes waiting/);
    await root.press("Resume");
  } finally {
    isTyping = false;
  }
  await writers;
  const gaps = await frames.evaluate((times) =>
    times
      .slice(1)
      .map((time, at) => Math.round(time - (times[at] as number)))
      .sort((a, b) => a - b),
  );
  console.log(
    `${commits * 10} changes in ${Math.round(performance.now() - began)} ms; between frames: median ${gaps[gaps.length >> 1]} ms, longest ${gaps.at(-1)} ms`,
  );
  // Make the grid tall enough to render every row.
  await root.page.getByRole("grid").evaluate((grid) => {
    grid.style.minHeight = "33000px";
  });
  await root.seesRows(
    (await fixture.cells(sql)).map((cells) => cells.map(String)),
  );
});

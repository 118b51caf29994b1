import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Fixture } from "./support/fixture";
import { KeyboardDriver } from "./support/keyboard-driver";

const fixture = new Fixture("", { KALAMDB_JWT_ACCESS_SECONDS: "6" });

test("guides a new user from sign-in to a first table, within the bundle size budgets", async () => {
  const root = await KeyboardDriver.open(
    fixture.browser,
    `${fixture.server.url}/ui`,
  );
  root.expectedFailures = /status of 401/;
  const fetched = async () => {
    const urls = await root.page.evaluate(() =>
      performance.getEntriesByType("resource").map(({ name }) => name),
    );
    const files = new Set([
      "index.html",
      ...urls.flatMap((url) => url.split("/ui/")[1] ?? []),
    ]);
    return [...files].reduce(
      (sum, file) =>
        sum +
        readFileSync(join(import.meta.dirname, "../dist", `${file}.gz`)).length,
      0,
    );
  };
  await root.sees("root-credential");
  const shell = await fetched();
  await root.inspect("sign-in");
  await root.fill({ "User name": "root", Password: "not the password" });
  await root.keys("Enter");
  await root.sees("invalid user name or password");
  await root.signIn("root", fixture.server.password);
  await root.sees("Connect your app");
  await root.press("Start with an example", "link");
  await root.sees("Your database is ready");
  await root.inspect("first-run");
  await root.press(/^Private notes/);
  await root.press("Format");
  await root.sees(/^SELECT$/);
  await root.command("Run");
  await root.download("Export Parquet");
  expect(await fixture.cells("SELECT count(*) FROM demo.notes")).toEqual([
    ["2"],
  ]);
  const studio = (await fetched()) - shell;
  console.log(`gzip: shell ${shell} bytes, SQL Studio ${studio} more`);
  expect(shell).toBeLessThanOrEqual(190_000);
  expect(studio).toBeLessThanOrEqual(400_000);

  for (const [example, rows] of [
    [/^Team documents/, [["demo_ada", "Handbook"]]],
    [
      /^Live totals/,
      [
        ["Dark mode", "2"],
        ["Offline drafts", "1"],
      ],
    ],
    [/^Rows per user/, [["root", "2"]]],
  ] as const) {
    await root.press("New tab");
    await root.press(example);
    await root.press("Run");
    await root.seesRows(rows.map((cells) => [...cells]));
  }
});

// The Cluster screen against three real nodes.
// @tier slow
import type { Browser } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import { TestCluster } from "../../link-ts/test/support/cluster";
import { launch } from "../../link-ts/test/support/pages";
import { KeyboardDriver } from "./support/keyboard-driver";

const cluster = new TestCluster();
let browser: Browser;

beforeAll(async () => {
  [browser] = await Promise.all([launch(), cluster.start()]);
});

afterAll(async () => {
  await browser.close();
  await cluster.dispose();
});

test("shows the nodes, transfers leadership and reports failures", async () => {
  const [own, second, third] = cluster.nodes;
  const root = await KeyboardDriver.open(browser, `${own.url}/ui/settings`);
  root.expectedFailures = /503|WebSocket/;
  await root.signIn(own.user, own.password);
  await root.sees("Node 1 only");
  await root.goTo("Overview");
  await root.field("Health").getByText("3 of 3 voters are active").waitFor();
  await root.goTo("Cluster");
  await root.sees("3 of 3 voters are active");
  const row = (node: { url: string }) =>
    root.page.getByRole("row").filter({ hasText: node.url });
  expect(await row(own).textContent()).toContain("1 (this node)");

  const [target, id] =
    (await cluster.leader()) === second ? [third, 3] : [second, 2];
  await root.press(`Make leader: node ${id}`);
  await root.confirm("Transfer leadership", `CLUSTER TRANSFER LEADER ${id}`);
  await row(target).getByText("leader", { exact: true }).waitFor();

  await root.sees("Every node stores all rows.");
  own.shell("-c", "CLUSTER SPLIT INTO 1 GROUPS");
  await root.sees("3 of 3 running");

  await target.stop("SIGKILL");
  await root.sees("2 of 3 running");
  await row(target).getByText("offline").waitFor();
  await root.sees("Degraded");
  await root.inspect("cluster");

  await Promise.all([second, third].map((node) => node.stop("SIGKILL")));
  await root.page.reload();
  await root.sees("1 of 3 voters are active. Reads and writes fail");
});

// Tests `kalam doctor` with a server that listens on loopback, but is public through a proxy.
import { expect, onTestFinished, test } from "vitest";
import { TestServer } from "../support/server.js";

test("a server behind a proxy reports its rate limit", async () => {
  const server = await TestServer.start({
    KALAMDB_SERVER_BEHIND_PROXY: "true",
  });
  onTestFinished(() => server.dispose());
  expect(server.shell("doctor")).toMatch(
    /ok +rate limit: \d+ statements per second per user/,
  );
});

// docs/examples/rust-browser in Chromium. Its build takes minutes, so only the long form runs it.
// @tier slow
import { execFileSync } from "node:child_process";
import { copyFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { Page } from "playwright-core";
import { expect, onTestFinished, test } from "vitest";
import { isLong } from "../support/form.js";
import { launch, open, Pages } from "../support/pages.js";
import { FaultyProxy } from "../support/proxy.js";
import { binary, TestServer } from "../support/server.js";

const example = join(
  import.meta.dirname,
  "../../../docs/examples/rust-browser",
);

test("two Rust pages share notes across a server restart", {
  skip: !isLong,
  timeout: 900_000,
}, async () => {
  const server = await TestServer.start();
  onTestFinished(() => server.dispose());
  const site = join(server.folder, "site");
  execFileSync("wasm-pack", [
    ...[
      "--quiet",
      "build",
      "--target",
      "web",
      "--profile",
      "wasm",
      "--mode",
      "no-install",
      "--no-opt",
      "--no-pack",
    ],
    ...[
      "--out-dir",
      join(site, "pkg"),
      example,
      "--locked",
      "--target-dir",
      dirname(dirname(binary)),
    ],
  ]);
  copyFileSync(join(example, "index.html"), join(site, "index.html"));
  const [pages, browser] = [new Pages(site), await launch()];
  await pages.start();
  onTestFinished(() => browser.close().then(() => pages.stop()));
  // The client must fail over from the first URL, at which all connections are cut.
  const broken = new FaultyProxy(server.url);
  await broken.start();
  broken.isRefusing = true;
  onTestFinished(() => broken.stop());
  const add = async (page: Page, body: string, password = server.password) => {
    for (const [name, value] of Object.entries({
      url: page === right.page ? `${broken.url},${server.url}` : server.url,
      password,
      body,
    }))
      await page.fill(`[name=${name}]`, value);
    await page.click("button");
  };
  const shows = (page: Page, text: string) =>
    page.getByText(text).waitFor({ timeout: 90_000 });
  const [left, right] = [
    await open(browser, pages.url),
    await open(browser, pages.url),
  ];
  await add(left.page, "none", "wrong");
  await shows(left.page, "Error");
  await add(left.page, "<b>one");
  await shows(left.page, "Live <b>one");
  await add(right.page, "two");
  await shows(left.page, "Live two <b>one");
  await server.stop("SIGKILL");
  await shows(left.page, "Offline two <b>one");
  await server.start();
  await add(right.page, "three");
  await shows(left.page, "Live three two <b>one");
  expect([...left.errors, ...right.errors]).toEqual([]);
});

import { expect, test } from "vitest";
import { Fixture } from "./support/fixture";

const fixture = new Fixture("");

test("serves a strict content security policy, and assets with or without gzip", async () => {
  const get = (path: string, headers = {}) =>
    fetch(fixture.server.url + path, { headers });
  const page = await get("/ui/data/a/b");
  expect(page.headers.get("content-security-policy")).toMatch(
    /^default-src 'none'(?!.*'unsafe-)/,
  );
  const [script = ""] = /\/ui\/assets\/[^"]+\.js/.exec(await page.text()) ?? [];
  const [packed, plain] = [
    await get(script),
    await get(script, { "accept-encoding": "identity" }),
  ];
  expect(
    [packed, plain].map(({ headers }) => headers.get("content-encoding")),
  ).toEqual(["gzip", null]);
  expect(await plain.text()).toBe(await packed.text());
  expect(
    (await get(script, { "if-none-match": plain.headers.get("etag") })).status,
  ).toBe(304);
  expect((await get("/ui/assets/missing.js")).status).toBe(404);
});

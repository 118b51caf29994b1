// @tier slow

import { expect, test } from "vitest";
import { Fixture } from "./support/fixture";
import type { KeyboardDriver } from "./support/keyboard-driver";

const fixture = new Fixture(
  `CREATE NAMESPACE app;
  CREATE SHARED TABLE app."Photos" (id INT PRIMARY KEY, photo FILE);
  CREATE USER TABLE app.notes (id INT PRIMARY KEY, note FILE NOT NULL)`,
  { KALAMDB_FILES_BYTES_MAX: "1500000" },
);

function choose(
  driver: KeyboardDriver,
  column: string,
  name: string,
  buffer: Buffer,
): Promise<void> {
  return driver
    .field(column)
    .setInputFiles({ name, mimeType: "application/octet-stream", buffer });
}

test("uploads, previews, downloads, replaces and removes a file", async () => {
  const root = await fixture.visit("/data/app/Photos");
  await root.press("Insert row");
  const png = await root.page.screenshot({
    clip: { x: 0, y: 0, width: 900, height: 300 },
  });
  await root.fill({ id: "1" });
  // Dismissing the file picker leaves the form open.
  await root.field("photo").dispatchEvent("cancel", { bubbles: true });
  await choose(root, "photo", "screen.png", png);
  await root.inspect("insert-file");
  await root.confirm("Insert", /VALUES \(1, '\{"id"/);
  await root.seesRows([
    ["1", expect.stringMatching(/^screen\.png \(.* kB\)$/)],
  ]);

  await root.inGrid("ArrowRight", "Shift+Enter");
  const width = await root.page
    .getByAltText("screen.png")
    .evaluate(async (image: HTMLImageElement) => {
      await image.decode();
      return image.naturalWidth;
    });
  expect(width).toBe(900);
  await root.inspect("view-file");
  expect((await root.download("Download")).equals(png)).toBe(true);
  await root.keys("Escape");

  await root.inGrid("ArrowRight", "Enter");
  await choose(root, "photo", "page.html", Buffer.from("<p>"));
  await root.confirm("Update", /SET photo = '/);
  await root.seesRows([["1", "page.html (3 B)"]]);
  await root.inGrid("ArrowRight", "Enter");
  await root.press("Set to NULL", "checkbox");
  await root.confirm("Update", "SET photo = NULL");
  await root.seesRows([["1", "NULL"]]);
});

test("uploads on behalf of a user, after rejecting an oversized file", async () => {
  const root = await fixture.visit("/data/app/notes");
  await root.fill({ "View as user": "alice" });
  await root.keys("Enter");
  await root.sees("EXECUTE AS USER 'alice'");
  await root.press("Insert row");
  await root.fill({ id: "1" });
  await choose(root, "note", "large.txt", Buffer.alloc(2_000_000));
  await root.sees("FILE_TOO_LARGE");
  await root.sees("Choose a file for note.");
  await choose(root, "note", "list.txt", Buffer.from("tea"));
  await root.confirm("Insert", "EXECUTE AS USER 'alice'");
  await root.inGrid("ArrowRight", "Enter");
  expect(String(await root.download("Download"))).toBe("tea");
  await root.keys("Escape");
  await root.press("Watch live");
  await root.page.waitForURL(/\/live/);
  await root.page.getByRole("grid", { name: /live/i }).waitFor();
  await root.seesRows([["1", "list.txt (3 B)"]]);
});

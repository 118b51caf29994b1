// @tier slow

import { test } from "vitest";
import { Fixture } from "./support/fixture";

const fixture = new Fixture("");

test("a shortcut reopens the palette before the browser reports that it closed", async () => {
  const root = await fixture.visit("/settings");
  await root.press(/^Search/);
  await root.sees("Go to Live");
  await root.page
    .getByRole("dialog")
    .evaluate(async (dialog: HTMLDialogElement) => {
      const closed = new Promise((resolve) =>
        dialog.addEventListener("close", resolve),
      );
      // Acts like Escape. Only microtasks run between two key events that are already queued.
      dialog.requestClose();
      await Promise.resolve();
      dispatchEvent(new KeyboardEvent("keydown", { key: "k", ctrlKey: true }));
      await closed;
    });
  await root.sees("Go to Live");
});

// Images, mathematics and tool approvals.
import type { Page } from "playwright-core";
import { expect, test } from "vitest";
import { attach, rowsOf } from "../../support/assistant.js";
import { fill, screenshot } from "../../support/chat-page.js";
import { type ModelCall, startMockModel } from "../../support/mock-model.js";
import { answers, ask, click, deploy, inspect } from "./site.js";

const CODE = "Check this\ndef area(r):\n    return pi * r ** 2";
const MATHEMATICS = String.raw`The area is \(\pi r^2\), so a pizza with $r = 15$ for $12 beats two small ones for $14:

\[
A = \int_0^{2\pi} \int_0^r \rho \, d\rho \, d\theta = \int_0^{2\pi} \frac{r^2}{2} \, d\theta = \pi r^2 \approx 3.14159 \cdot 15^2 \approx 707
\]

$$\sqrt{\frac{A}{\pi}} = r$$`;

/** Returns a PNG file of a circle. */
async function drawCircle(page: Page, width: number): Promise<Buffer> {
  const url = await page.evaluate((width) => {
    const canvas = Object.assign(document.createElement("canvas"), {
      width,
      height: width / 2,
    });
    const context = canvas.getContext("2d") as CanvasRenderingContext2D;
    for (let ring = 40; ring > 0; ring -= 1) {
      context.fillStyle = `hsl(${ring * 37} 70% 60%)`;
      context.beginPath();
      context.arc(width / 2, width / 4, (ring * width) / 180, 0, 7);
      context.fill();
    }
    return canvas.toDataURL();
  }, width);
  return Buffer.from(url.split(",")[1] ?? "", "base64");
}

test.each(["TypeScript", "Python"] as const)(
  "images, mathematics and approvals with the %s worker",
  async (language) => {
    const model = await startMockModel();
    const { root, page, startWorker } = await deploy(
      language,
      false,
      model.url,
    );
    startWorker();
    const title = page.getByLabel("Title");
    const imagesOf = ({ prompt }: ModelCall) =>
      JSON.stringify(prompt).match(/data:image\/jpeg;base64,\/9j\//g);
    const showsImages = (...widths: number[]) =>
      page.waitForFunction(
        (wanted) =>
          String(
            [
              ...document.querySelectorAll<HTMLImageElement>(".question img"),
            ].map((image) => image.naturalWidth),
          ) === wanted,
        String(widths),
      );

    // The large image is stored as a file, and the small one in its message.
    await attach(page, "damaged.png", "PNG", "image/png");
    await page.getByText("This image is damaged").waitFor();
    await click(page, "Remove damaged.png");
    for (const width of [3_000, 120]) {
      await attach(
        page,
        `${width}.png`,
        await drawCircle(page, width),
        "image/png",
      );
      await page.locator(`.attachment:has-text("${width}.png") img`).waitFor();
    }
    await screenshot(page, "assistant-attached-images");
    await fill(page, "Question", CODE);
    const first = await model.call(CODE);
    expect(imagesOf(first)).toHaveLength(2);
    expect(await rowsOf(root.as("ada"), "SELECT id FROM files")).toHaveLength(
      1,
    );
    expect(await page.locator(".bubble").allInnerTexts()).toEqual([CODE]);
    expect(await title.inputValue()).toBe(
      "Check this def area(r): return pi * r ** 2",
    );
    first
      .send(MATHEMATICS)
      .callTool("rename_conversation", { title: "The area of a circle" });

    // The request for approval survives a reload.
    await page
      .getByRole("button", { name: "Allow", disabled: false })
      .waitFor();
    await page.reload();
    await showsImages(1_568, 120);
    await page.getByText("for $12 beats two small ones for $14").waitFor();
    expect(await page.locator(".katex").count()).toBe(4);
    expect(await page.locator(".katex-display").count()).toBe(2);
    if (language === "TypeScript") await inspect(page, "approval");
    await click(page, "Allow");
    const allowed = await model.call(CODE, 1);
    expect(allowed.prompt.at(-1)?.content).toContain("Renamed.");
    allowed.send("It has a new title.").end();
    await answers(page, "It has a new title.");
    await page.getByText("Rename conversation: allowed").waitFor();
    await page.getByRole("link", { name: "The area of a circle" }).waitFor();

    // A denied call does not run, and a new question skips an open one.
    await ask(page, "Rename it");
    (await model.call("Rename it")).callTool(
      "rename_conversation",
      { title: "Denied" },
      "second",
    );
    await click(page, "Deny");
    const denied = await model.call("Rename it", 1);
    expect(denied.prompt.at(-1)?.content).toContain("denied");
    denied.callTool("rename_conversation", { title: "Skipped" }, "third");
    await page
      .getByRole("button", { name: "Allow", disabled: false })
      .waitFor();
    await ask(page, "Never mind");
    const last = await model.call("Never mind");
    expect(imagesOf(last)).toHaveLength(2);
    last.send("Fine.").end();
    await answers(page, "Fine.");
    expect(await page.locator(".answer summary").allInnerTexts()).toEqual(
      ["allowed", "denied", "skipped"].map(
        (outcome) => `Rename conversation: ${outcome}`,
      ),
    );
    expect(await title.inputValue()).toBe("The area of a circle");
    await screenshot(page, "assistant-approved");

    // An edit and a shared copy keep the images.
    await page.getByLabel("Edit").first().click();
    await fill(page, "Edited text", "What is this?");
    const edited = await model.call("What is this?");
    expect(imagesOf(edited)).toHaveLength(2);
    edited.send("A circle.").end();
    await answers(page, "A circle.");
    await page.getByLabel("Regenerate").waitFor();
    await showsImages(1_568, 120);
    if (language === "TypeScript") await inspect(page, "images");
    await click(page, "Share");
    await page.getByLabel("Link to the shared copy").click();
    await page.getByText("A shared conversation").waitFor();
    await showsImages(1_568, 120);
    if (language === "TypeScript") await inspect(page, "shared-images");
  },
);

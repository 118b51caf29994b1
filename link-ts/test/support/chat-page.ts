// Operates and inspects a page of the chat example.
import { join } from "node:path";
import axe from "axe-core";
import type { Page } from "playwright-core";
import { expect } from "vitest";

export async function screenshot(page: Page, name: string): Promise<void> {
  const directory = process.env.KALAM_SCREENSHOTS;
  if (directory)
    await page.screenshot({ path: join(directory, `${name}.png`) });
}

/** Checks the page for serious accessibility violations in both themes. */
export async function checkAccessibility(page: Page): Promise<void> {
  await page.evaluate(`window.axe ? 0 : (() => { ${axe.source} })()`);
  for (const colorScheme of ["dark", "light"] as const) {
    await page.emulateMedia({ colorScheme });
    const violations = await page.evaluate<axe.Result[]>(
      "axe.run({ resultTypes: ['violations'], preload: false }).then(({ violations }) => violations)",
    );
    const serious = violations
      .filter(({ impact }) => impact === "serious" || impact === "critical")
      .map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`);
    expect.soft(serious, colorScheme).toEqual([]);
  }
}

export async function say(page: Page, body: string): Promise<void> {
  await page.fill(".composer input", body);
  await page.press(".composer input", "Enter");
}

/** Returns the text of the message bubbles, without timestamps. */
export const lines = (page: Page) =>
  page.$$eval(".bubble", (bubbles) =>
    bubbles.map((bubble) =>
      [...bubble.childNodes]
        .filter((node) => node.nodeType === Node.TEXT_NODE)
        .map((node) => node.textContent)
        .join(""),
    ),
  );

export const shows = (page: Page, count: number) =>
  page.waitForFunction(
    (count) =>
      document.querySelectorAll(".bubble").length === count &&
      !document.querySelector(".unsent, .bubble[aria-busy=true]"),
    count,
  );

export async function fill(
  page: Page,
  label: string,
  text: string,
): Promise<void> {
  await page.getByLabel(label).fill(text);
  await page.getByLabel(label).press("Enter");
}

export async function createRoom(page: Page, name: string): Promise<void> {
  await fill(page, "New room", name);
  await page.waitForSelector(`h2:text-is("# ${name}")`);
}

export async function hasUnread(page: Page, room: string, count: number) {
  const badge = `nav button[aria-current=false]:has-text('${room}') .unread`;
  if (count === 0) await page.waitForSelector(badge, { state: "detached" });
  else await page.waitForSelector(`${badge}:text-is("${count}")`);
}

export async function sendFile(
  page: Page,
  name: string,
  mimeType: string,
  buffer: Buffer,
): Promise<void> {
  const [chooser] = await Promise.all([
    page.waitForEvent("filechooser"),
    page.click("button:text-is('Attach')"),
  ]);
  await chooser.setFiles({ name, mimeType, buffer });
  await page.click(".composer button[type=submit]");
  await page.waitForSelector(`.attachment button:has-text('${name}')`);
}

/** Records every frame and response that a page receives. */
export class Received {
  readonly frames: string[] = [];
  readonly #responses: Promise<string>[] = [];

  readonly watch = (page: Page): void => {
    page.on("websocket", (socket) =>
      socket.on("framereceived", ({ payload }) =>
        this.frames.push(String(payload)),
      ),
    );
    page.on("requestfinished", (request) => {
      const text = request
        .response()
        .then((response) => response?.text() ?? "");
      // An unreadable response fails `all`, unless it arrived after the test had closed the page.
      text.catch(() => {});
      this.#responses.push(text);
    });
  };

  async all(): Promise<string> {
    return [...this.frames, ...(await Promise.all(this.#responses))].join("\n");
  }
}

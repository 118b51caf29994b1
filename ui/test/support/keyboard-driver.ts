// Drives the UI with the keyboard only, so a test fails if Tab cannot reach a control. A test also fails on a request
// to another origin, and on a console error, which is how content security policy violations are reported.
import { readFileSync } from "node:fs";
import axe from "axe-core";
import type { Browser, Locator, Page } from "playwright-core";
import { expect, onTestFinished } from "vitest";
import { isLong } from "../../../link-ts/test/support/form";

const TABS_MAX = 150;
const WIDE = { width: 1366, height: 768 };
/** The viewport sizes. `zoomed` is a small laptop at 200% zoom. */
const SIZES = {
  narrow: { width: 390, height: 800 },
  zoomed: { width: 640, height: 400 },
  wide: WIDE,
};

export class KeyboardDriver {
  readonly page: Page;
  /** The console errors to ignore. Chromium logs every failed request, including those that a test causes. */
  expectedFailures: RegExp | undefined;

  private constructor(page: Page) {
    this.page = page;
  }

  static async open(browser: Browser, url: string): Promise<KeyboardDriver> {
    const context = await browser.newContext({
      viewport: WIDE,
      locale: "en-GB",
      // Far from UTC, so that a local time is noticed.
      timezoneId: "Asia/Kathmandu",
    });
    const page = await context.newPage();
    page.setDefaultTimeout(120_000);
    const driver = new KeyboardDriver(page);
    const errors: string[] = [];
    const checkHost = (to: { url: () => string }) =>
      new URL(to.url()).host === new URL(url).host || errors.push(to.url());
    page.on("request", checkHost).on("websocket", checkHost);
    page.on("pageerror", (error) => errors.push(String(error.stack)));
    page.on(
      "console",
      (line) =>
        line.type() === "error" &&
        !driver.expectedFailures?.test(line.text()) &&
        errors.push(line.text()),
    );
    onTestFinished(async ({ task }) => {
      if (task.result?.state === "fail")
        console.log(await page.locator("main").textContent());
      await context.close();
      expect(errors).toEqual([]);
    });
    await page.goto(url);
    return driver;
  }

  /** The open dialog, or else the page. */
  get #activeScope(): Locator {
    return this.page
      .locator("dialog[open], body:not(:has(dialog[open]))")
      .last();
  }

  field(label: string): Locator {
    return this.#activeScope.getByLabel(label, { exact: true }).last();
  }

  async reach(target: Locator): Promise<void> {
    await target.waitFor();
    const nextKey = (element: Element) => {
      const place =
        element.isConnected &&
        document.activeElement?.compareDocumentPosition(element);
      return (
        place &&
        (place & Node.DOCUMENT_POSITION_FOLLOWING ? "Tab" : "Shift+Tab")
      );
    };
    // Resolving a locator is slow, so it is repeated only at the end, in case the page has replaced the element.
    let element = await target.elementHandle();
    for (let pressed = 0; pressed < TABS_MAX; pressed += 1) {
      const key = await element?.evaluate(nextKey);
      if (key) await this.keys(key);
      else if ((await target.evaluate(nextKey)) === 0) return;
      else element = await target.elementHandle();
    }
    throw new Error(`Tab does not reach ${target}`);
  }

  async keys(...keys: string[]): Promise<void> {
    for (const key of keys) await this.page.keyboard.press(key);
  }

  async press(
    name: string | RegExp,
    role: "button" | "link" | "checkbox" = "button",
  ): Promise<void> {
    await this.reach(
      this.#activeScope
        .getByRole(role, { name, exact: true, disabled: false })
        .last(),
    );
    await this.keys(role === "checkbox" ? "Space" : "Enter");
  }

  /** Opens a screen from the menu, after expanding its section. */
  async goTo(screen: string): Promise<void> {
    const section = this.page.locator(".sidebar details:not([open])", {
      has: this.page.getByText(screen, { exact: true }),
    });
    if ((await section.count()) > 0) {
      await this.reach(section.locator("summary"));
      await this.keys("Enter");
    }
    await this.reach(
      this.field("Screens").getByRole("link", { name: screen, exact: true }),
    );
    await this.keys("Enter");
  }

  async fill(fields: Record<string, string>): Promise<void> {
    for (const [label, text] of Object.entries(fields)) {
      const field = this.field(label);
      await this.reach(field);
      const option = await field.evaluate(
        (element, text) =>
          element instanceof HTMLSelectElement &&
          [...element.options].findIndex(({ value }) => value === text),
        text,
      );
      if (option !== false)
        await this.keys("Home", ...Array<string>(option).fill("ArrowDown"));
      else {
        await this.keys("Control+A", "Delete");
        await this.page.keyboard.insertText(text);
        // Closes the editor's completions, which Tab would accept.
        if (label === "SQL") await this.keys("Control+Home");
      }
    }
  }

  async sees(text: string | RegExp): Promise<void> {
    await this.#activeScope
      .getByText(text)
      .filter({ visible: true })
      .first()
      .waitFor();
  }

  async signIn(user: string, password: string): Promise<void> {
    await this.fill({ "User name": user, Password: password });
    await this.keys("Enter");
    await this.page.getByRole("navigation", { name: "Screens" }).waitFor();
  }

  /** Checks the SQL that a dialog shows, and runs it. */
  async confirm(action: string, sql: string | RegExp): Promise<void> {
    await this.sees(sql);
    const dialog = await this.#activeScope.elementHandle();
    await this.press(action);
    await dialog?.waitForElementState("hidden");
  }

  async run(sql: string): Promise<void> {
    await this.fill({ SQL: sql });
    await this.keys("Control+Enter");
  }

  async command(name: string): Promise<void> {
    await this.keys("Control+K");
    await this.page.getByPlaceholder("Search screens").waitFor();
    await this.page.keyboard.insertText(name);
    await this.page.getByRole("option", { name, selected: true }).waitFor();
    await this.keys("Enter");
  }

  async inGrid(...keys: string[]): Promise<void> {
    await this.reach(this.page.getByRole("grid"));
    await this.keys("Control+Home", ...keys);
  }

  readonly rows = (): Promise<string[][]> =>
    this.page
      .locator(".grid tbody tr")
      .evaluateAll((rows) =>
        rows.map((row) =>
          [...row.querySelectorAll("td")].map((cell) => cell.textContent),
        ),
      );

  async seesRows(rows: unknown[][]): Promise<void> {
    await expect.poll(this.rows).toEqual(rows);
  }

  async download(button: string): Promise<Buffer> {
    const [download] = await Promise.all([
      this.page.waitForEvent("download"),
      this.press(button),
    ]);
    return readFileSync(await download.path());
  }

  async drop(name: string, content: string | Buffer): Promise<void> {
    await this.page.getByRole("region", { name: "Data" }).evaluate(
      (element, { name, bytes }) => {
        const dataTransfer = new DataTransfer();
        dataTransfer.items.add(
          new File(
            [Uint8Array.from(atob(bytes), (char) => char.charCodeAt(0))],
            name,
          ),
        );
        element.dispatchEvent(
          new DragEvent("drop", {
            dataTransfer,
            bubbles: true,
            cancelable: true,
          }),
        );
      },
      { name, bytes: Buffer.from(content).toString("base64") },
    );
  }

  /**
   * Checks both themes and all viewport sizes for horizontal overflow and for serious accessibility violations.
   * If `KALAM_SCREENSHOTS` is set, it saves screenshots to that directory.
   */
  async inspect(name: string): Promise<void> {
    const { page } = this;
    await page.evaluate(`window.axe ? 0 : (() => { ${axe.source} })()`);
    for (const colorScheme of ["dark", "light"] as const) {
      await page.emulateMedia({ colorScheme });
      for (const [size, viewport] of Object.entries(SIZES)) {
        // The short form checks each size in one theme, and runs axe once.
        if (
          !isLong &&
          !process.env.KALAM_SCREENSHOTS &&
          (colorScheme === "dark") !== (size === "narrow")
        )
          continue;
        const view = `${name}-${colorScheme}-${size}`;
        await page.setViewportSize(viewport);
        await expect
          .poll(
            () =>
              page
                .locator("html, main, .pane, dialog")
                .evaluateAll((all) =>
                  all
                    .filter((one) => one.scrollWidth > one.clientWidth + 1)
                    .map((one) => one.tagName),
                ),
            { message: view },
          )
          .toEqual([]);
        // Two axe runs are enough, because colors do not depend on the size and the layout does not depend on the theme.
        if (
          colorScheme === "dark" ? isLong && size === "narrow" : size === "wide"
        ) {
          const { violations } = await page.evaluate<axe.AxeResults>(
            "axe.run({ resultTypes: ['violations'], preload: false }).then(({ violations }) => ({ violations }))",
          );
          expect
            .soft(
              violations
                .filter(
                  ({ impact }) => impact === "serious" || impact === "critical",
                )
                .map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`),
              view,
            )
            .toEqual([]);
        }
        if (process.env.KALAM_SCREENSHOTS)
          await page.screenshot({
            path: `${process.env.KALAM_SCREENSHOTS}/${view}.png`,
            caret: "initial",
          });
      }
    }
  }
}

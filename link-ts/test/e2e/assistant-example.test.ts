// Runs docs/examples/assistant in Chromium, with each of its workers.
// @tier slow
import { execFileSync, spawn } from "node:child_process";

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import {
  attach,
  EXAMPLE,
  type Language,
  PASSWORD,
  pdfOf,
  REPOSITORY,
  rowsOf,
  startBackend,
} from "../support/assistant.js";
import { checkAccessibility, fill, screenshot } from "../support/chat-page.js";

import { byForm, isLong } from "../support/form.js";
import { type ModelCall, startMockModel } from "../support/mock-model.js";
import { launch, newProfile, Pages } from "../support/pages.js";
import { until } from "../support/server.js";

vi.setConfig({ testTimeout: 600_000, hookTimeout: 600_000 });

const dist = mkdtempSync(join(tmpdir(), "kalam-assistant-"));
const pages = new Pages(dist);
let browser: Browser;

beforeAll(async () => {
  // A production build ignores the parameter `server`.
  const options = [
    "--outDir",
    dist,
    "--emptyOutDir",
    "--logLevel",
    "error",
    "--mode",
    "test",
  ];
  execFileSync("npm", ["run", "--silent", "build", "--", ...options], {
    cwd: EXAMPLE,
    stdio: "inherit",
  });
  // The page must work under the policy that it is deployed with. Only the server's origin differs.
  const [, policy] = /Content-Security-Policy "(.*)"/.exec(
    readFileSync(join(EXAMPLE, "deploy/Caddyfile"), "utf8"),
  ) as string[];
  const index = join(dist, "index.html");
  writeFileSync(
    index,
    readFileSync(index, "utf8").replace(
      "<head>",
      `<head><meta http-equiv="Content-Security-Policy" content="${policy?.replace("img-src", "img-src http://127.0.0.1:*")}; connect-src *">`,
    ),
  );
  [browser] = await Promise.all([launch(), pages.start()]);
});

afterAll(async () => {
  await browser?.close();
  await pages.stop();
  rmSync(dist, { recursive: true });
});

/** Starts the database, and signs `ada` in. */
async function deploy(
  language: Language,
  isCluster: boolean,
  modelUrl: string,
  site = pages,
  serverSettings: Record<string, string> = {},
) {
  const backend = await startBackend(
    language,
    isCluster,
    modelUrl,
    "",
    serverSettings,
  );
  const profile = await newProfile(browser);
  async function openTab(): Promise<Page> {
    const page = await profile.newPage();
    page.on("dialog", (dialog) => dialog.accept());
    await page.goto(`${site.url}/?server=${backend.server.url}`);
    return page;
  }
  const page = await openTab();
  await page.getByLabel("Email or user name").fill("ada");
  await fill(page, "Password", PASSWORD);
  await page.getByText("100 credits").waitFor();
  return { ...backend, page, openTab };
}

async function ask(page: Page, question: string): Promise<void> {
  await fill(page, "Question", question);
  await page.locator(".question").getByText(question).waitFor();
}

const answers = (page: Page, text: string) =>
  page.locator(".answer").getByText(text, { exact: true }).waitFor();

const click = (page: Page, name: string) =>
  page.getByRole("button", { name, exact: true }).click();

const CASES: [Language, string][] = [
  ["TypeScript", "one node"],
  ["Python", "a split cluster"],
  ["TypeScript", "a split cluster"],
  ["Python", "one node"],
];

test.each(CASES.slice(0, byForm(2, 4)))(
  "the %s worker on %s",
  async (language, deployment) => {
    const model = await startMockModel();
    const { root, page, openTab, startWorker, isIdle } = await deploy(
      language,
      deployment !== "one node",
      model.url,
    );
    const [ada, killWorker, tab] = [
      root.as("ada"),
      startWorker(),
      await openTab(),
    ];

    // Two conversations stream at once, and only one of them gets the attachment.
    await attach(
      page,
      "notes.txt",
      `${"Nothing here. ".repeat(2_000)}The ferry leaves at nine.`,
    );
    await ask(page, "When does the ferry leave?");
    await ask(tab, "Tell me a story");
    const ferry = (await model.call("When does the ferry leave?")).send("At");
    const story = (await model.call("Tell me a story")).send("Once upon");
    await Promise.all([answers(page, "At"), answers(tab, "Once upon")]);
    expect(ferry.prompt[0]?.content).toContain("The ferry leaves at nine.");
    expect(story.prompt[0]?.content).not.toContain("ferry");
    ferry.send(" nine.").end();
    await answers(page, "At nine.");

    // Deleting a conversation ends its answer.
    await click(tab, "Delete");
    await story.closed;
    await tab.getByText("What can I help with?").waitFor();

    // Stop ends a model that has sent nothing. The history includes cold rows.
    await root.query("STORAGE FLUSH ALL");
    await ask(page, "Think hard");
    const silent = await model.call("Think hard");
    expect(silent.prompt.slice(1).map(({ content }) => content)).toEqual([
      "When does the ferry leave?",
      "At nine.",
      "Think hard",
    ]);
    await page.getByText("Thinking…").waitFor();
    await checkAccessibility(page);
    await screenshot(page, "assistant-thinking");
    await click(page, "Stop");
    await silent.closed;
    await page.getByText("Stopped.").waitFor();

    // After a crash, one answer is finished once, and the other's conversation stays deleted.
    await ask(page, "Count to three");
    await ask(tab, "Forget this");
    (await model.call("Count to three")).send("One, tw");
    await Promise.all([answers(page, "One, tw"), model.call("Forget this")]);
    await killWorker();
    await click(tab, "Delete");
    await until(
      async () =>
        !(await ada.queryOne(
          "SELECT 1 FROM messages WHERE text = 'Forget this'",
        )),
      "the delete",
    );
    startWorker();
    (await model.call("Count to three", 1)).send("One, two, three.").end();
    await answers(page, "One, two, three.");
    await isIdle();
    await page.getByText("95 credits").waitFor();

    // With a full quota, the question fails after one call, and an administrator can retry it.
    const usage = await ada.queryOne<{ used_bytes: bigint }>(
      "SELECT used_bytes FROM system.storage_usage",
    );
    await root.query(
      `ALTER USER ada SET QUOTA ${Number(usage?.used_bytes) + 2_000}`,
    );
    await ask(page, "Write a book");
    (await model.call("Write a book")).send("Long. ".repeat(10_000)).end();
    await page.getByText("Your storage is full").waitFor();
    await isIdle();
    expect(
      await rowsOf(
        root,
        "SELECT user_id, attempts FROM system.failed_messages",
      ),
    ).toEqual([{ user_id: "ada", attempts: 1n }]);
    await root.query(
      "ALTER USER ada SET QUOTA UNLIMITED; ALTER TOPIC requests RETRY FAILED FOR GROUP 'assistant'",
    );
    (await model.call("Write a book", 1)).send("The end.").end();
    await answers(page, "The end.");
    await isIdle();

    expect(
      await rowsOf(
        ada,
        "SELECT text AS answer, status FROM messages WHERE role = 'assistant' ORDER BY position",
      ),
    ).toEqual([
      { answer: "At nine.", status: "done" },
      { answer: "", status: "stopped" },
      { answer: "One, two, three.", status: "done" },
      { answer: "The end.", status: "done" },
    ]);
    expect(
      await ada.queryOne("SELECT credits::INT AS credits FROM balance"),
    ).toEqual({
      credits: 94,
    });
    expect(model.questions()).toHaveLength(8);
  },
);

const REPORT = `Revenue grew **18%** in the third quarter, mostly from team plans.

| Plan | Revenue | Change |
|---|---|---|
| Team | $412,000 | +31% |
| Personal | $268,000 | +2% |

This query tracks the same figures from your \`invoices\` table:

\`\`\`sql
-- Revenue by plan and quarter
SELECT plan, date_trunc('quarter', paid_at) AS quarter, sum(total)
FROM invoices GROUP BY 1, 2;
\`\`\``;

const HOSTILE = `![chart](/leak) <img src="/leak" onerror="document.title = 1"> [link](javascript:alert(1))

<script>document.title = 1</script>

[![badge](/leak)](/target) [section](#section)

\`\`\`unknown
<img src="/leak">
\`\`\`

Done.`;

/** Checks that the page is accessible, and that the conversation fills a phone. */
async function inspect(page: Page, name: string): Promise<void> {
  for (const width of [375, 1440]) {
    await page.setViewportSize({ width, height: 812 });
    await checkAccessibility(page);
    expect(
      await page
        .locator(".thread")
        .evaluate((thread) => [
          thread.clientHeight > 700,
          thread.scrollWidth - thread.clientWidth,
          document.documentElement.scrollWidth,
        ]),
    ).toEqual([true, 0, width]);
    for (const colorScheme of ["dark", "light"] as const) {
      await page.emulateMedia({ colorScheme });
      await screenshot(page, `assistant-${name}-${width}-${colorScheme}`);
    }
  }
}

test("the screens", async () => {
  const model = await startMockModel();
  const { root, page, startWorker } = await deploy(
    "TypeScript",
    false,
    model.url,
  );
  startWorker();
  const [ada, input] = [root.as("ada"), page.getByLabel("Question")];
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await ada.query(
    "INSERT INTO conversations (id, title) VALUES ('long', 'A weekend in Lisbon'), ('a', 'Payment reminder'), ('b', 'SQL window functions')",
  );
  if (isLong) await inspect(page, "welcome");

  // A rejected question stays in the input.
  await fill(page, "Question", "word ".repeat(10_001));
  await page.getByText("Attach longer text as a file").waitFor();
  expect(await input.inputValue()).toHaveLength(50_005);
  const question = "Summarise this report, and write a query to track it.";
  await attach(page, "latin1.csv", Buffer.from("Müller", "latin1"));
  await page
    .getByText("Attach an image, a PDF or a UTF-8 text file.")
    .waitFor();
  await click(page, "Remove latin1.csv");
  await attach(page, "damaged.pdf", "%PDF");
  await page.getByText("This PDF is damaged").waitFor();
  await fill(page, "Question", question);
  await click(page, "Remove damaged.pdf");
  expect(await input.inputValue()).toBe(question);

  // A PDF, a tool, Markdown, copying and renaming.
  await attach(page, "q3-report.pdf", pdfOf("Revenue grew by 18 percent."));
  await click(page, "Send");
  const first = await model.call(question);
  expect(first.prompt[0]?.content).toContain("Revenue grew by 18 percent.");
  first.callTool("search_conversations", { query: "invoices" });
  await page.getByText("Searched your conversations for “invoices”").waitFor();
  (await model.call(question, 1)).send(REPORT).end();
  await page.getByRole("cell", { name: "$412,000" }).waitFor();
  await page.locator(".hljs-keyword").getByText("SELECT").waitFor();
  await page.getByLabel("Regenerate").waitFor();
  await fill(page, "Title", "Third-quarter revenue");
  await page.getByRole("link", { name: "Third-quarter revenue" }).waitFor();
  await inspect(page, "answer");
  await page.locator(".answer footer").getByLabel("Copy").click();
  await until(
    async () =>
      (await page.evaluate("navigator.clipboard.readText()")) === REPORT,
    "the copy",
  );

  // A failure has a reason, a refund and a Retry button.
  await click(page, "Regenerate");
  (await model.call(question, 2)).fail(401, "wrong key");
  await page.getByText("The model responded with status 401.").waitFor();
  await page.getByText("99 credits").waitFor();
  if (isLong) await inspect(page, "failure");
  await click(page, "Retry");
  const retried = (await model.call(question, 3)).send(HOSTILE);
  await answers(page, "Done.");
  expect(
    await page
      .locator(".answer :is(img, script, [href^=javascript], [href^='#'], a a)")
      .count(),
  ).toBe(0);

  // A long question with two lines waits behind the running answer.
  await attach(page, "later.txt", "Later");
  await input.fill("One");
  await input.press("Shift+Enter");
  await page.keyboard.insertText("two ".repeat(2_500).trim());
  await input.press("Enter");
  await page.getByText("Waiting…").waitFor();
  retried.end();
  (await model.call(`One\n${"two ".repeat(2_500).trim()}`))
    .send("Three")
    .end("length");
  await page.getByText("reached the model's length limit").waitFor();

  // An edit keeps its attachment, and moves the later messages to a branch with theirs. It also stops a running answer.
  await ask(page, "Unfinished");
  const unfinished = await model.call("Unfinished");
  await page.getByLabel("Edit").first().click();
  await fill(page, "Edited text", "Shorter");
  await unfinished.closed;
  const edited = await model.call("Shorter");
  expect(edited.prompt).toHaveLength(2);
  edited.send("Up.").end();
  await answers(page, "Up.");
  expect(await page.locator(".question, .answer").count()).toBe(2);
  expect(edited.prompt[0]?.content).toContain("Revenue grew by 18 percent.");
  expect(edited.prompt[0]?.content).not.toContain("later.txt");
  expect(
    await rowsOf(ada, "SELECT body FROM passages ORDER BY attachment_id"),
  ).toEqual([{ body: "Revenue grew by 18 percent." }, { body: "Later" }]);

  // A conversation of 1,000 messages opens with one page, from the drawer of a phone.
  await ada.insert(
    "messages",
    Array.from({ length: 1_000 }, (_, position) => ({
      conversation_id: "long",
      id: `m${position}`,
      position,
      role: position % 2 ? "assistant" : "user",
      text: `Message ${position}`,
      parts: JSON.stringify([{ type: "text", text: `Message ${position}` }]),
    })),
  );
  const received = new Set<string>();
  page.on("websocket", (socket) =>
    socket.on("framereceived", ({ payload }) => {
      for (const [text] of String(payload).matchAll(/Message \d+/g))
        received.add(text);
    }),
  );
  await page.setViewportSize({ width: 375, height: 812 });
  await page.reload();
  await click(page, "Menu");
  await page.getByText("Your account").click();
  await checkAccessibility(page);
  expect(
    await page
      .locator("aside")
      .evaluate((drawer) => drawer.scrollWidth - drawer.clientWidth),
  ).toBe(0);
  await screenshot(page, "assistant-drawer");
  await page.getByRole("link", { name: "A weekend in Lisbon" }).click();
  await page.locator("aside").waitFor({ state: "hidden" });
  await answers(page, "Message 999");
  expect(received.size).toBe(50);

  // An unsent question stays with its conversation.
  await input.fill("Draft");
  await page.goBack();
  await answers(page, "Up.");
  expect(await input.inputValue()).toBe("");
  await page.goForward();
  await answers(page, "Message 999");
  expect(await input.inputValue()).toBe("Draft");

  // Earlier messages load by the page.
  await click(page, "Show earlier messages");
  await answers(page, "Message 901");
  expect(await page.locator(".question, .answer").count()).toBe(100);

  // While 20 kB stream, nothing else renders. React gives an element new props whenever its component renders.
  await ask(page, "Continue");
  const long = (await model.call("Continue")).send("Start\n\n");
  await answers(page, "Start");
  const findRendered = await page.evaluateHandle(() => {
    const propsOf = (element: Element) =>
      Object.entries(element).find(([key]) =>
        key.startsWith("__reactProps"),
      )?.[1];
    const before = [
      ...document.querySelectorAll("[data-message-id], [data-message-id] *"),
    ].map((element) => ({
      element,
      props: propsOf(element),
      id: element.closest<HTMLElement>("[data-message-id]")?.dataset.messageId,
    }));
    return () =>
      new Set(
        before
          .filter(
            ({ element, props }) =>
              !element.isConnected || propsOf(element) !== props,
          )
          .map(({ id }) => id),
      );
  });
  for (let part = 0; part < 10; part += 1) {
    long.send(`${"word ".repeat(400)}\n\nPart ${part}\n\n`);
    await answers(page, `Part ${part}`);
  }
  expect(await findRendered.evaluate((find) => [...find()])).toEqual([
    await page.locator(".answer").last().getAttribute("data-message-id"),
  ]);

  // Sharing copies more than the loaded pages.
  await click(page, "Share");
  await page.getByLabel("Link to the shared copy").waitFor();
  expect(
    await rowsOf(ada, "SELECT count(*) AS n FROM shared_messages"),
  ).toEqual([{ n: 1_001n }]);
  await click(page, "Delete");
  await long.closed;
});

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

test.each((["TypeScript", "Python"] as const).slice(0, byForm(1, 2)))(
  "branches with the %s worker",
  async (language) => {
    const model = await startMockModel();
    const { root, page, startWorker } = await deploy(
      language,
      false,
      model.url,
      pages,
      {
        KALAMDB_LIMITS_COMMAND_BYTES_MAX: String(2 ** 20),
      },
    );
    startWorker();
    const ada = root.as("ada");
    const valuesOf = async (sql: string) =>
      (await rowsOf(ada, sql)).flatMap(Object.values);
    const attachments = () =>
      valuesOf("SELECT file ->> 'name' FROM attachments ORDER BY id");
    /** Waits for the text of each message, and for the numbers of its picker. */
    const shows = (...wanted: string[]) =>
      expect
        .poll(
          () => page.locator(".bubble, .markdown, .versions").allTextContents(),
          { timeout: 60_000 },
        )
        .toEqual(wanted);
    async function reply(question: string, text: string, index = 0) {
      const call = await model.call(question, index);
      call.send(text).end();
      await answers(page, text);
      await page.getByLabel("Regenerate").waitFor();
      return JSON.stringify(call.prompt);
    }
    async function edit(text: string) {
      await page.getByLabel("Edit").first().click();
      await fill(page, "Edited text", text);
    }
    const [FERRY, BUS, FARE] = [
      "When is the ferry?",
      "When is the bus?",
      "And the fare?",
    ];

    // The keyboard switches between two answers, and keeps its focus.
    await attach(page, "timetable.txt", "Departures");
    await ask(page, FERRY);
    await reply(FERRY, "At nine.");
    await click(page, "Regenerate");
    expect(await reply(FERRY, "At noon.", 1)).not.toContain("At nine.");
    await shows(FERRY, "At noon.", "2 / 2");
    await page.getByLabel("Previous version").press("Enter");
    await shows(FERRY, "At nine.", "1 / 2");
    await page.locator("[aria-label='Previous version']:focus").waitFor();
    await page
      .getByRole("button", { name: "Next version", disabled: false })
      .waitFor();
    await page.keyboard.press("Tab");
    await page.keyboard.press("Space");
    await shows(FERRY, "At noon.", "2 / 2");

    // The prompt, the search and a shared copy have only the current branch.
    await attach(page, "fares.txt", "Three euros");
    await ask(page, FARE);
    await reply(FARE, "Cheap.");
    await edit(BUS);
    const prompt = await reply(BUS, "At ten.");
    expect(prompt).toContain("Departures");
    expect(prompt).not.toMatch(/ferry|euros/);
    await shows(BUS, "2 / 2", "At ten.");
    await page.getByLabel("Search conversations").fill("cheap");
    await page.getByText("No conversations found.").waitFor();
    await click(page, "Share");
    await page.getByLabel("Link to the shared copy").waitFor();
    expect(
      await valuesOf(
        "SELECT coalesce(attachment ->> 'name', text) FROM shared_messages ORDER BY position",
      ),
    ).toEqual(["timetable.txt", BUS, "At ten."]);

    // A branch returns with its attachments and its own branches, and costs nothing.
    await click(page, "Previous version");
    await shows(FERRY, "1 / 2", "At noon.", "2 / 2", FARE, "Cheap.");
    await page.getByRole("link", { name: FERRY }).waitFor();
    await page.getByLabel("Search conversations").fill("");
    await page.getByRole("button", { name: "fares.txt" }).waitFor();
    if (isLong) await inspect(page, "branches");
    expect(await valuesOf("SELECT credits FROM balance")).toEqual([96n]);

    // A failed regeneration leads back to the earlier answer.
    await click(page, "Regenerate");
    const failing = await model.call(FARE, 1);
    expect(JSON.stringify(failing.prompt)).toMatch(/Three euros.*At noon/);
    failing.fail(401, "wrong key");
    await page.getByText("The model responded with status 401.").waitFor();
    await page.getByLabel("Previous version").last().click();
    await shows(FERRY, "1 / 2", "At noon.", "2 / 2", FARE, "Cheap.");

    // Messages that exceed the size of a commit can be deleted instead, with their branches and attachments.
    await edit("When is the tram?");
    await reply("When is the tram?", "At one.");
    for (const question of ["One", "Two"]) {
      await attach(page, `${question}.txt`, question);
      await ask(page, question);
      await reply(question, `${question} it is.`);
    }
    await page.getByLabel("Edit").last().click();
    await fill(page, "Edited text", "Three");
    await reply("Three", "Three it is.");
    for (const text of ["One", "Three"])
      await ada.query("UPDATE messages SET body = $2 WHERE text = $1", [
        text,
        JSON.stringify("x".repeat(600_000)),
      ]);
    await edit("When is the train?");
    await expect
      .poll(() => page.locator("[role=alert] span").allTextContents(), {
        timeout: 60_000,
      })
      .toEqual([
        "Nothing has changed, because the replaced messages are too large to keep.",
      ]);
    if (isLong) await inspect(page, "failed-move");
    expect(await attachments()).toHaveLength(4);
    await click(page, "Delete them");
    await reply("When is the train?", "At two.");
    await shows("When is the train?", "4 / 4", "At two.");
    expect(await attachments()).toEqual(["timetable.txt", "fares.txt"]);

    // A full quota leads to the same offer.
    await root.query("ALTER USER ada SET QUOTA 1");
    await click(page, "Regenerate");
    await page.getByText("your storage cannot hold").waitFor();
    await page.getByRole("button", { name: "Delete them" }).waitFor();
    await shows("When is the train?", "4 / 4", "At two.");

    await click(page, "Delete");
    await until(
      async () => !(await ada.queryOne("SELECT 1 FROM conversations")),
      "the delete",
    );
    for (const table of ["branch_messages", "attachments", "passages"])
      expect(await rowsOf(ada, `SELECT 1 FROM ${table}`)).toEqual([]);
  },
);

test("the sidebar searches and sorts conversations, and the site opens offline", async () => {
  const model = await startMockModel();
  const site = new Pages(dist);
  await site.start();
  onTestFinished(() => site.stop());
  const { page, startWorker } = await deploy(
    "TypeScript",
    false,
    model.url,
    site,
  );
  startWorker();
  const search = page.getByLabel("Search conversations");
  const lists = (...titles: string[]) =>
    page.waitForFunction(
      (wanted) =>
        String(
          [...document.querySelectorAll("nav a + a")].map(
            (link) => link.textContent,
          ),
        ) === wanted,
      String(titles),
    );
  async function converse(link: string, question: string, answer: string) {
    await page.getByRole("link", { name: link }).click();
    await page.locator("[aria-current=true]").getByText(link).waitFor();
    await ask(page, question);
    (await model.call(question)).send(answer).end();
    await answers(page, answer);
    await page.getByLabel("Regenerate").waitFor();
  }
  await converse("New conversation", "Lisbon", "Take the ferries.");
  await converse("New conversation", "Porto", "Walk.");
  await lists("Porto", "Lisbon");
  await converse("Lisbon", "When?", "At nine.");
  await lists("Lisbon", "Porto");

  await search.fill("ferr");
  await lists("Lisbon");
  await checkAccessibility(page);
  await screenshot(page, "assistant-search");
  await search.fill("orto");
  await lists("Porto");
  await search.fill("Madrid");
  await page.getByText("No conversations found.").waitFor();

  // This was the first visit. Playwright's offline mode does not cover a service worker's requests, so the site stops too.
  await until(
    () =>
      page.evaluate(
        async () => !!(await navigator.serviceWorker.getRegistration())?.active,
      ),
    "the service worker",
  );
  // The client stores a changed result after a pause.
  await until(async () => {
    const { origins } = await page.context().storageState({ indexedDB: true });
    const results = JSON.stringify(origins).split('"key":"result/');
    const isAnswered = (result: string) =>
      result.includes("At nine.") && !result.includes('\\"running\\"');
    const hasTitles = (result: string) =>
      result.includes("Lisbon") && result.includes("Porto");
    return results.some(isAnswered) && results.some(hasTitles);
  }, "the stored results");
  await page.context().setOffline(true);
  await site.stop();
  await page.reload();
  await answers(page, "At nine.");
  await search.fill("port");
  await lists("Porto");
  await page.getByText("Offline, only titles are searched.").waitFor();
  await ask(page, "And back?");
  await page.context().setOffline(false);
  (await model.call("And back?")).send("At ten.").end();
  await answers(page, "At ten.");
});

test.runIf(isLong).each(["TypeScript", "Python"] as const)(
  "the %s worker with llama.cpp",
  async (language) => {
    const options = [
      "--host",
      "127.0.0.1",
      "--port",
      "0",
      "--temp",
      "0",
      "--predict",
      "40",
    ];
    const llama = spawn(
      join(REPOSITORY, "scripts/serve-test-model.sh"),
      options,
      { stdio: ["ignore", "ignore", "pipe"] },
    );
    onTestFinished(() => void llama.kill("SIGKILL"));
    const url = await new Promise<string>((resolve, reject) => {
      let output = "";
      llama.stderr.on("data", (chunk) => {
        output += chunk;
        const found = /server is listening on (\S+)\s/.exec(output);
        if (found) resolve(`${found[1]}/v1`);
      });
      llama.once("exit", () => reject(new Error(output)));
    });
    const { root, page, startWorker, isIdle } = await deploy(
      language,
      false,
      url,
    );
    startWorker();
    await ask(page, "What is the capital of France?");
    await page.locator(".answer").getByText("Paris").waitFor();
    await attach(page, "cat.pdf", pdfOf("The name of our cat is Marmalade."));
    await ask(page, "What is the name of our cat?");
    await page.locator(".answer").getByText("Marmalade").waitFor();
    await isIdle();
    expect(
      await rowsOf(root.as("ada"), "SELECT DISTINCT status FROM messages"),
    ).toEqual([{ status: "done" }]);
  },
);

// Attachments, Markdown, failures, edits and a long conversation.
import { expect, test } from "vitest";
import { attach, pdfOf, rowsOf } from "../../support/assistant.js";
import {
  checkAccessibility,
  fill,
  screenshot,
} from "../../support/chat-page.js";
import { isLong } from "../../support/form.js";
import { startMockModel } from "../../support/mock-model.js";
import { until } from "../../support/server.js";
import { answers, ask, click, deploy, inspect } from "./site.js";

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

// Concurrent answers, stopping, a worker's crash and a full quota.
import { expect, test } from "vitest";
import { attach, type Language, rowsOf } from "../../support/assistant.js";
import { checkAccessibility, screenshot } from "../../support/chat-page.js";
import { byForm } from "../../support/form.js";
import { startMockModel } from "../../support/mock-model.js";
import { until } from "../../support/server.js";
import { answers, ask, click, deploy } from "./site.js";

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

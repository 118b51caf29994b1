// The branches that edits and regenerated answers create.
import { expect, test } from "vitest";
import { attach, rowsOf } from "../../support/assistant.js";
import { fill } from "../../support/chat-page.js";
import { byForm, isLong } from "../../support/form.js";
import { startMockModel } from "../../support/mock-model.js";
import { until } from "../../support/server.js";
import { answers, ask, click, deploy, inspect, pages } from "./site.js";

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
    const input = page.getByLabel("Question", { exact: true });
    await until(
      async () => (await input.inputValue()) === "When is the train?",
      "the edit in the input",
    );
    if (isLong) await inspect(page, "failed-move");
    expect(await attachments()).toHaveLength(4);
    await click(page, "Delete them");
    await reply("When is the train?", "At two.");
    await shows("When is the train?", "4 / 4", "At two.");
    expect(await input.inputValue()).toBe("");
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

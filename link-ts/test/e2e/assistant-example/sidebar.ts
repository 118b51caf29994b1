// The sidebar's search and order, also offline.
import { onTestFinished, test } from "vitest";
import { checkAccessibility, screenshot } from "../../support/chat-page.js";
import { startMockModel } from "../../support/mock-model.js";
import { Pages } from "../../support/pages.js";
import { until } from "../../support/server.js";
import { answers, ask, deploy, dist } from "./site.js";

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

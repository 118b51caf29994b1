// Runs cli/templates/chat as its README describes, with two participants and an outsider.
// @tier slow
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import type { FileInfo } from "../../dist/node.js";
import {
  browser,
  clientOf,
  dist,
  example,
  pages,
  people,
  server,
  setUp,
  signIn,
  startAssistant,
  startChat,
  stopAssistant,
  stopChat,
  TOKEN_SECONDS,
  tls,
} from "../support/chat-example.js";
import {
  checkAccessibility,
  createRoom,
  fill,
  hasUnread,
  lines,
  Received,
  say,
  screenshot,
  sendFile,
  shows,
} from "../support/chat-page.js";
import { TestCluster } from "../support/cluster.js";
import { byForm, isLong } from "../support/form.js";
import { Pages } from "../support/pages.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer, until } from "../support/server.js";

const OFFLINE_SECONDS = byForm(TOKEN_SECONDS + 1, 60);
/** The length of the scrolled history. The rendering time grows with the square of this number. */
const HISTORY_MESSAGES = byForm(600, 2_000, 10_000);

beforeAll(startChat);
afterAll(stopChat);

const PRIVATE = [
  "rooms",
  "members",
  "invitations",
  "messages",
  "online",
  "typing",
  "profiles",
  "(SELECT m.body, p.display_name FROM messages m LEFT JOIN profiles p ON p.name = m.author) AS named",
];

/** Makes the page request more than the app does: it follows every table in full, and `readAll` queries them. */
async function requestEveryTable(page: Page, user: keyof typeof people) {
  // Pass the code as a string, because vitest rewrites `import`.
  await page.evaluate(`import("/link.js").then(async ({ Auth, createClient }) => {
    const client = createClient({ url: "${server.url}", namespace: "chat_app", auth: Auth.basic("${user}", "${people[user]}") });
    const tables = ${JSON.stringify(PRIVATE)};
    await Promise.all(tables.map((table) => client.live("SELECT * FROM " + table).ready()));
    globalThis.readAll = () => Promise.all(tables.map(async (table) => (await client.query("SELECT * FROM " + table)).rows().length));
  })`);
  return () => page.evaluate<number[]>("readAll()");
}

test("the types match those that the CLI generates", () => {
  const command =
    "gen ts --namespace chat_app --out src/schema.ts --statements src/statements.d.ts --check";
  expect(() => server.shellIn(example, ...command.split(" "))).not.toThrow();
});

test("two users chat, see each other typing, and resume after a server restart", async () => {
  const [anna, ben] = [await signIn("anna"), await signIn("ben")];
  await say(anna, "Where shall we go this summer?");
  await shows(ben, 1);
  await say(ben, "To the sea ☀️");
  await shows(anna, 2);

  await anna.type(".composer input", "Or the mountains?");
  await ben.waitForSelector(".typing:has-text('Anna Lindgren is typing')");
  await screenshot(ben, "chat");
  await anna.press(".composer input", "Enter");
  await shows(ben, 3);
  await ben.waitForFunction(
    () => document.querySelector(".typing")?.textContent === "",
  );
  // Rows of a STREAM table expire automatically.
  await ben.type(".composer input", "Hm");
  await anna.waitForSelector(".typing:has-text('Ben Okafor is typing')");
  await anna.waitForFunction(
    () => document.querySelector(".typing")?.textContent === "",
  );

  await server.stop("SIGKILL");
  for (const page of [anna, ben])
    await page.waitForSelector(".status[data-status=offline]");
  // They arrive in the order in which they were written.
  const unsent = ["Both, one after the other!", "First up.", "Then down."];
  for (const body of unsent) await say(anna, body);
  await anna.waitForFunction(
    () => document.querySelectorAll(".unsent").length === 3,
  );
  await screenshot(anna, "chat-offline");
  await server.start();
  for (const page of [anna, ben]) {
    await page.waitForSelector(".status[data-status=live]");
    await shows(page, 6);
    expect(await lines(page)).toEqual([
      "Where shall we go this summer?",
      "To the sea ☀️",
      "Or the mountains?",
      ...unsent,
    ]);
  }
  await ben.fill(".search input", "mountain OR summ");
  await ben.waitForSelector(".search mark");
  expect(await ben.locator(".search mark").allTextContents()).toEqual([
    "mountains",
    "summer",
  ]);
  await screenshot(ben, "chat-search");
  await anna.click("nav button:has-text('music')");
  await anna.waitForSelector(".hint");
  expect(await lines(anna)).toEqual([]);
});

test("a user who is offline beyond the token lifetime misses nothing, and the assistant replies", {
  timeout: 240_000,
}, async () => {
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  onTestFinished(() => proxy.stop());
  const [anna, ben] = [await signIn("anna", proxy.url), await signIn("ben")];
  const sees = (names: string) =>
    ben.waitForSelector(`.online:text-is("Here: ${names}")`);
  for (const page of [anna, ben])
    await page.click("nav button:has-text('music')");
  await sees("Anna Lindgren, assistant, Ben Okafor");
  proxy.isRefusing = true;
  proxy.cut();
  await sees("assistant, Ben Okafor");
  await say(anna, "@assistant jazz");
  await say(ben, "Jazz on the pier tonight");
  await shows(ben, 1);
  await anna.context().setOffline(true);
  await anna.waitForTimeout(OFFLINE_SECONDS * 1_000);
  proxy.isRefusing = false;
  await anna.context().setOffline(false);
  for (const page of [anna, ben]) {
    await shows(page, 3);
    expect(await lines(page)).toEqual([
      "Jazz on the pier tonight",
      "@assistant jazz",
      "First said by ben: “Jazz on the pier tonight”",
    ]);
  }
  await sees("Anna Lindgren, assistant, Ben Okafor");
  await screenshot(anna, "chat-assistant");
  await anna.close();
  await sees("assistant, Ben Okafor");
});

test("two users chat over https and wss", async () => {
  const secure = await TestServer.start({
    KALAMDB_TLS_CERTIFICATE_FILE: tls.cert,
    KALAMDB_TLS_KEY_FILE: tls.key,
  });
  onTestFinished(() => secure.dispose());
  setUp(secure, "--ca-cert", tls.cert);
  const site = new Pages(
    dist,
    {},
    { cert: readFileSync(tls.cert), key: readFileSync(tls.key) },
  );
  await site.start();
  onTestFinished(() => site.stop());
  const protocols = new Set<string>();
  const record = (to: { url: () => string }) =>
    protocols.add(new URL(to.url()).protocol);
  const watch = (page: Page) =>
    page.on("request", record).on("websocket", record);

  const anna = await signIn("anna", secure.url, watch, site);
  const ben = await signIn("ben", secure.url, watch, site);
  await say(anna, "Can anyone else read this?");
  await shows(ben, 1);
  await say(ben, "Not on the network");
  await shows(anna, 2);
  expect(await lines(anna)).toEqual([
    "Can anyone else read this?",
    "Not on the network",
  ]);
  expect([...protocols].sort()).toEqual(["https:", "wss:"]);
});

test("scrolling loads all older messages, each once, and they stay live", {
  timeout: 600_000,
}, async () => {
  const count = HISTORY_MESSAGES;
  server.shell(
    "-c",
    `INSERT INTO chat_app.messages (id, room, author, body) SELECT value, 'travel', CASE WHEN value % 3 = 0 THEN 'anna' ELSE 'ben' END, 'Postcard ' || value FROM generate_series(1, ${count})`,
  );
  const page = await signIn("anna");
  await page.click("nav button:has-text('travel')");
  await shows(page, 200);
  // Each page gets its own wait, because a slow machine needs minutes to render them all.
  for (let loaded = 200; loaded < count; loaded += 200)
    await page.waitForFunction((before) => {
      document.querySelector(".history")?.scrollBy({ top: -1e7 });
      return document.querySelectorAll(".bubble").length > before;
    }, loaded);
  await page.waitForFunction(() => {
    document.querySelector(".history")?.scrollBy({ top: -1e7 });
    return !document.querySelector(".hint");
  });
  expect(await lines(page)).toEqual(
    Array.from({ length: count }, (_, index) => `Postcard ${index + 1}`),
  );
  server.shell(
    "-c",
    `DELETE FROM chat_app.messages WHERE id IN (2, ${count / 2}, ${count - 199})`,
  );
  await shows(page, count - 3);
  await screenshot(page, "chat-history");
});

test("two users share a private room, and an outsider's browser receives none of it", {
  timeout: 240_000,
}, async () => {
  const [toBen, toCleo] = [new Received(), new Received()];
  const cleo = await signIn("cleo", server.url, toCleo.watch);
  const readAll = await requestEveryTable(cleo, "cleo");
  const anna = await signIn("anna");
  const ben = await signIn("ben", server.url, toBen.watch);

  await createRoom(anna, "surprise-party");
  await say(anna, "The cake hides in the boathouse");
  await shows(anna, 1);
  await fill(anna, "Email or user", "ben");
  await anna.waitForSelector(".invited:has-text('ben')");
  await ben.waitForSelector(
    ".invitations:has-text('anna invited you to # surprise-party')",
  );
  expect(await toBen.all()).not.toContain("boathouse");
  await screenshot(ben, "chat-invitation");
  await ben.click("button:text-is('Accept')");
  await ben.waitForSelector(".bubble:has-text('boathouse')");
  await anna.waitForSelector(".member:has-text('ben')");
  await anna.waitForSelector(
    '.online:text-is("Here: Anna Lindgren, assistant, Ben Okafor")',
  );

  await ben.type(".composer input", "@assistant cake");
  await anna.waitForSelector(".typing:has-text('Ben Okafor is typing')");
  expect(await readAll()).toEqual(PRIVATE.map(() => 0));
  await ben.press(".composer input", "Enter");
  await shows(ben, 3);
  const reply = "First said by anna: “The cake hides in the boathouse”";
  expect((await lines(ben)).at(-1)).toBe(reply);
  // The reply was streamed in chunks.
  expect(toBen.frames.some((frame) => frame.includes('"body":"First"'))).toBe(
    true,
  );

  await anna.click(".edit");
  await anna
    .getByLabel("Edited message")
    .fill("The cake hides in the lighthouse");
  await screenshot(anna, "chat-edit");
  await anna.click("button:text-is('Save')");
  await ben.waitForSelector(".bubble:has-text('lighthouse')");
  await screenshot(ben, "chat-private");

  const room = await clientOf("anna").queryOne<{ id: string }>(
    "SELECT id FROM rooms WHERE name = 'surprise-party'",
  );
  await ben.click("button:text-is('Leave room')");
  await ben.waitForSelector('h2:text-is("# general")');
  await anna.waitForSelector(
    '.online:text-is("Here: Anna Lindgren, assistant")',
  );
  await say(anna, "And the candles are in the shed");
  await shows(anna, 4);

  expect(await readAll()).toEqual(PRIVATE.map(() => 0));
  await cleo.waitForSelector(
    ".nowhere:has-text('You have not joined any rooms yet')",
  );
  expect(
    await cleo
      .locator("nav li, .bubble, .people, .online, .invitations article")
      .count(),
  ).toBe(0);
  await screenshot(cleo, "chat-stranger");

  // The outsider's own row arrives last, on the same sockets, and is the only row that they ever received.
  await createRoom(ben, "book-club");
  await fill(ben, "Email or user", "cleo");
  await cleo.waitForSelector(".invitations:has-text('book-club')");
  const rows = () =>
    toCleo.frames.flatMap((frame) => {
      const { rows = [], old_values = [] } = JSON.parse(frame);
      return [...rows, ...old_values];
    });
  await until(() => rows().length >= 2, "the invitation on both sockets");
  const invitation = expect.objectContaining({
    guest: "cleo",
    room_name: "book-club",
  });
  expect(rows()).toEqual([invitation, invitation]);
  const [ofBen, ofCleo] = [
    await toBen.all(),
    (await toCleo.all()) + (await cleo.content()),
  ];
  for (const secret of [
    room?.id,
    "surprise-party",
    "boathouse",
    "lighthouse",
    '"anna"',
  ]) {
    expect(ofBen).toContain(secret);
    expect(ofCleo).not.toContain(secret);
  }
  for (const received of [ofBen, ofCleo])
    expect(received).not.toContain("candles");

  await cleo.click("button:text-is('Decline')");
  await ben.waitForSelector(".invited", { state: "detached" });
  await cleo.waitForSelector(".invitations article", { state: "detached" });
  expect(await readAll()).toEqual(PRIVATE.map(() => 0));
  await ben.setViewportSize({ width: 390, height: 720 });
  await ben.emulateMedia({ colorScheme: "dark" });
  await ben.click("nav button:has-text('general')");
  await ben.waitForSelector(".messages[aria-busy=false]");
  await screenshot(ben, "chat-phone");
  await checkAccessibility(ben);
});

/**
 * Signs in Anna and Ben, who share a new room and both have it open.
 * The name must sort after "general". The app shows the first room by default, so an earlier name can appear before
 * the response to "Accept", which would then undo the test's next choice of a room.
 */
async function sharedRoom(name: string) {
  const toBen = new Received();
  const anna = await signIn("anna");
  const ben = await signIn("ben", server.url, toBen.watch);
  await createRoom(anna, name);
  await fill(anna, "Email or user", "ben");
  await ben.click(`.invitations article:has-text('${name}') .primary`);
  await ben.waitForSelector(`h2:text-is("# ${name}")`);
  return { anna, ben, toBen };
}

/** Waits until a room that is not open shows this many unread messages. */
test("unread counts and author names follow messages, read markers and profiles", async () => {
  const { anna, ben } = await sharedRoom("orchard");
  await ben.click("nav button:has-text('general')");
  for (const body of ["Tulips", "Roses", "Weeds"]) await say(anna, body);
  await hasUnread(ben, "orchard", 3);
  await screenshot(ben, "chat-unread");
  await checkAccessibility(ben);
  await anna.click(".message:has-text('Weeds') .delete");
  await hasUnread(ben, "orchard", 2);

  await ben.click("nav button:has-text('orchard')");
  await ben.waitForSelector(".bubble strong:text-is('Anna Lindgren')");
  await fill(anna, "Display name", "Anna the gardener");
  await ben.waitForSelector(".bubble strong:text-is('Anna the gardener')");
  expect(await lines(ben)).toEqual(["Tulips", "Roses"]);
  await checkAccessibility(ben);

  await ben.click("nav button:has-text('general')");
  await ben.waitForSelector('h2:text-is("# general")');
  await hasUnread(ben, "orchard", 0);
  await say(anna, "Lilies");
  await hasUnread(ben, "orchard", 1);
});

test("only the author receives a draft or a deleted message", async () => {
  const { anna, ben, toBen } = await sharedRoom("poetry");
  for (const body of ["@assistant limerick", "An ode"]) {
    await anna.fill(".composer input", body);
    await anna.click("button:text-is('Save draft')");
    await anna.waitForSelector(`.drafts article:has-text('${body}')`);
    await anna.waitForSelector(".composer input[value='']:not([readonly])");
  }
  await say(anna, "A sonnet");
  await shows(ben, 1);
  expect(await toBen.all()).not.toContain("An ode");

  await anna.click(".message:has-text('sonnet') .delete");
  await anna.waitForSelector(".deleted");
  await shows(ben, 0);
  await screenshot(anna, "chat-drafts");
  await checkAccessibility(anna);
  // The assistant bypasses the policies, but neither answers nor quotes what they hide.
  for (const [index, word] of ["sonnet", "ode"].entries()) {
    await say(ben, `@assistant ${word}`);
    await shows(ben, 2 * index + 2);
    expect((await lines(ben)).at(-1)).toBe(
      `Nobody has mentioned “${word}” here.`,
    );
  }

  await anna.click("button:text-is('Restore')");
  await anna.click("article:has-text('ode') button:text-is('Send draft')");
  await shows(ben, 6);
  const shown = await lines(ben);
  expect([shown[0], shown[5]]).toEqual(["A sonnet", "An ode"]);
  await anna.click("article:has-text('limerick') button:text-is('Discard')");
  await anna.waitForSelector(".drafts article", { state: "detached" });
  expect(await toBen.all()).not.toContain("limerick");
});

async function findAttachment(name: string): Promise<FileInfo> {
  const row = await clientOf("anna").queryOne(
    "SELECT attachment FROM messages WHERE attachment->>'name' = $1",
    [name],
  );
  return row?.attachment as FileInfo;
}

test("a member sees an uploaded image live, and a stranger and a removed member get 404", async () => {
  const { anna, ben } = await sharedRoom("photos");
  const png = await anna.screenshot({
    clip: { x: 0, y: 0, width: 320, height: 200 },
  });
  await anna.fill(".composer input", "Our rooms");
  await sendFile(anna, "rooms.png", "image/png", png);
  const image = await ben
    .getByAltText("rooms.png")
    .evaluate(async (image: HTMLImageElement) => {
      await image.decode();
      return { url: image.src, width: image.naturalWidth };
    });
  expect(image.width).toBe(320);
  expect(await lines(ben)).toEqual(["Our rooms"]);
  await screenshot(ben, "chat-attachment");
  await checkAccessibility(anna);
  const [download] = await Promise.all([
    ben.waitForEvent("download"),
    ben.click(".attachment button"),
  ]);
  expect(readFileSync(await download.path()).equals(png)).toBe(true);

  const { id } = await findAttachment("rooms.png");
  // Pass the code as a string, because vitest rewrites `import`.
  const request = (page: Page, user: keyof typeof people) =>
    page.evaluate(`import("/link.js").then(({ Auth, createClient }) => {
      const client = createClient({ url: "${server.url}", auth: Auth.basic("${user}", "${people[user]}") });
      return Promise.all(["downloadFile", "createFileLink"].map((method) =>
        client[method]("chat_app.messages", { id: "${id}" }).then(() => 200, (error) => error.status)));
    })`);
  expect(await request(ben, "ben")).toEqual([200, 200]);
  expect(await request(await signIn("cleo"), "cleo")).toEqual([404, 404]);
  server.shell(
    "-c",
    "DELETE FROM chat_app.members WHERE name = 'ben' AND room IN (SELECT id FROM chat_app.rooms WHERE name = 'photos')",
  );
  await ben.waitForSelector(".attachment", { state: "detached" });
  expect(await request(ben, "ben")).toEqual([404, 404]);
  expect((await ben.goto(image.url))?.status()).toBe(404);
});

test("uploaded HTML and SVG never run in the server's origin", async () => {
  const anna = await signIn("anna");
  await createRoom(anna, "scripts");
  const script = "<script>localStorage.setItem('ran', 'yes')</script>";
  const html = `<!doctype html>${script}`;
  const svg = `<svg xmlns="http://www.w3.org/2000/svg">${script}</svg>`;
  const tab = await anna.context().newPage();
  for (const [name, type, text, isDisplayed] of [
    ["page.html", "text/html", html, false],
    ["drawing.svg", "image/svg+xml", svg, false],
    ["page.txt", "text/html", html, true],
    ["drawing.png", "image/svg+xml", svg, true],
  ] as const) {
    await sendFile(anna, name, type, Buffer.from(text));
    const { url } = await clientOf("anna").createFileLink(
      "messages",
      await findAttachment(name),
    );
    if (isDisplayed) {
      await tab.goto(url);
      expect(
        await tab.evaluate("[origin, document.scripts.length]"),
        name,
      ).toEqual(["null", 0]);
    } else
      await expect(tab.goto(url), name).rejects.toThrow(
        /Download is starting|ERR_ABORTED/,
      );
  }
  await tab.goto(`${server.url}/v1/api/healthcheck`);
  for (const page of [tab, anna])
    expect(await page.evaluate("localStorage.getItem('ran')")).toBeNull();
});

test("users cannot add themselves to a room or write as another user", async () => {
  const [anna, ben, cleo] = [
    clientOf("anna"),
    clientOf("ben"),
    clientOf("cleo"),
  ];
  const denied = async (client: typeof anna, ...statements: string[]) => {
    for (const sql of statements)
      await expect(client.query(sql), sql).rejects.toMatchObject({
        code: "PERMISSION_DENIED",
      });
  };
  const join = "INSERT INTO members (room) VALUES ('attic')";
  await anna.transaction([
    "INSERT INTO rooms (id, name) VALUES ('attic', 'attic')",
    join,
    "INSERT INTO invitations (room, guest, room_name) VALUES ('attic', 'ben', 'attic')",
    "INSERT INTO messages (room, id, body) VALUES ('attic', 1, 'mine')",
  ]);
  await denied(
    cleo,
    join,
    "INSERT INTO invitations (room, guest, room_name) VALUES ('attic', 'cleo', 'attic')",
    "INSERT INTO messages (room, body) VALUES ('attic', 'hello')",
    "INSERT INTO typing (room) VALUES ('attic')",
    "INSERT INTO rooms (id, name) VALUES ('attic', 'attic') ON CONFLICT (id) DO UPDATE SET owner = 'cleo'",
    "CONSUME FROM questions FROM EARLIEST",
  );
  expect(await cleo.update("rooms", { id: "attic" }, { owner: "cleo" })).toBe(
    0,
  );

  await denied(ben, join);
  await ben.call("accept_invitation", ["attic"]);
  await denied(
    ben,
    "INSERT INTO members (room, name) VALUES ('attic', 'cleo')",
    "INSERT INTO messages (room, author, body) VALUES ('attic', 'anna', 'hello')",
    "INSERT INTO messages (room, body, answers) VALUES ('attic', 'hello', 1)",
  );
  const message = { room: "attic", id: 1n };
  expect(await ben.update("messages", message, { body: "his" })).toBe(0);
  expect(await ben.delete("members", { room: "attic", name: "anna" })).toBe(0);
  await denied(
    anna,
    "UPDATE messages SET author = 'ben' WHERE room = 'attic' AND id = 1",
    "UPDATE messages SET sent_at = NOW() WHERE room = 'attic' AND id = 1",
    "INSERT INTO profiles (name, display_name) VALUES ('cleo', 'Impostor')",
  );
  expect(await anna.delete("messages", message)).toBe(0);
  const deleted = { deleted_at: new Date() };
  expect(await ben.update("messages", message, deleted)).toBe(0);

  await anna.delete("members", { room: "attic", name: "anna" });
  await denied(anna, join);
  expect(await anna.update("messages", message, { body: "later" })).toBe(0);
});

test("a removed member cannot rejoin", async () => {
  const [anna, ben, cleo] = [
    clientOf("anna"),
    clientOf("ben"),
    clientOf("cleo"),
  ];
  const room = "wine";
  const join = "INSERT INTO members (room) VALUES ('wine')";
  const invite = (host: typeof anna, guest: string) =>
    host.insert("invitations", { room, guest, room_name: room });
  await anna.transaction([
    "INSERT INTO rooms (id, name) VALUES ('wine', 'wine')",
    join,
  ]);
  await invite(anna, "ben");
  await ben.call("accept_invitation", [room]);
  await expect(ben.call("accept_invitation", [room])).rejects.toThrow(
    "no invitation",
  );
  await invite(anna, "ben");
  await invite(ben, "cleo");

  const page = await signIn("anna");
  await page.locator("nav").getByText(room).click();
  await page.getByRole("button", { name: "Remove ben" }).click();
  await page.waitForSelector(".member:has-text('ben')", { state: "detached" });
  expect(await anna.delete("members", { room })).toBe(1);
  for (const client of [anna, ben, cleo]) {
    await expect(client.call("accept_invitation", [room])).rejects.toThrow(
      "no invitation",
    );
    await expect(client.query(join)).rejects.toMatchObject({
      code: "PERMISSION_DENIED",
    });
  }
});

test("a question gets one reply, even if the assistant crashes or the message is redelivered", async () => {
  const anna = await signIn("anna");
  await createRoom(anna, "counting");
  const long = Array.from({ length: 120 }, (_, index) => `n${index}`).join(" ");
  await say(anna, long);
  await say(anna, "@assistant n7");
  await anna.waitForSelector(".bubble[aria-busy=true]:has-text('First')");
  await stopAssistant("SIGKILL");
  await screenshot(anna, "chat-writing");
  await say(anna, "@assistant tea");
  startAssistant();
  await shows(anna, 5);
  expect((await lines(anna)).slice(2)).toEqual([
    `First said by anna: “${long}”`,
    "@assistant tea",
    "Nobody has mentioned “tea” here.",
  ]);

  expect(await stopAssistant("SIGTERM")).toBe(0);
  const readReplies = () =>
    server.shell(
      "-F",
      "json",
      "-c",
      "SELECT id, is_writing, body FROM chat_app.messages WHERE author = 'assistant' ORDER BY id",
    );
  const before = JSON.parse(readReplies());
  server.shell("-c", "ALTER TOPIC chat_app.questions DROP GROUP 'assistant'");
  startAssistant();
  const caughtUp =
    "SELECT lag FROM system.topics WHERE group_id = 'assistant' AND lag = 0";
  await until(
    () => JSON.parse(server.shell("-F", "json", "-c", caughtUp)).length === 1,
    "all questions again",
  );
  expect(JSON.parse(readReplies())).toEqual(before);
});

test("signing out deletes the user's data from the device, in all tabs", async () => {
  const anna = await signIn("anna");
  const tab = await anna.context().newPage();
  await tab.goto(anna.url());
  await tab.click("button:text-is('Sign out')");
  await anna.waitForSelector("input[name=password]");
  const { origins } = await anna.context().storageState({ indexedDB: true });
  expect(JSON.stringify(origins)).not.toMatch(/general|refresh/i);
});

test("a wrong password shows an error", async () => {
  const page = await browser.newPage();
  await page.goto(`${pages.url}/?server=${encodeURIComponent(server.url)}`);
  await page.fill("input[name=user]", "anna");
  await page.fill("input[name=password]", "wrong");
  await page.click("button[type=submit]");
  await page.waitForSelector("[role=alert]");
  await checkAccessibility(page);
  await page.close();
});

test.for([
  [3, "0"],
  [5, "4"],
] as const)(
  "messages of two tabs survive an offline reload, and arrive once and in order while the leader of %i nodes with %s user groups is killed",
  async ([size, groups], { skip }) => {
    skip(
      size > 3 && !isLong,
      "only the long form repeats this on a larger cluster",
    );
    const cluster = new TestCluster(
      { KALAMDB_CLUSTER_INITIAL_GROUPS: groups },
      size,
    );
    onTestFinished(() => cluster.dispose());
    await cluster.start();
    if (groups !== "0") cluster.nodes[0].shell("-c", "CLUSTER REBALANCE");
    setUp(cluster.nodes[0]);
    const leader = await cluster.leader();
    const urls = cluster.urlsFrom(leader);
    const [host, guest] = [
      clientOf("anna", urls),
      clientOf("cleo", [...urls].reverse()),
    ];
    const invitation = { room: "music", guest: "cleo", room_name: "music" };
    await host.insert("invitations", invitation);
    await guest.call("accept_invitation", ["music"]);
    await host.insert("invitations", invitation);
    expect(await guest.delete("members", { name: "cleo" })).toBe(1);
    await expect(guest.call("accept_invitation", ["music"])).rejects.toThrow(
      "no invitation",
    );
    const agent = spawn(
      process.execPath,
      [join(example, "assistant.mjs"), urls.join()],
      { stdio: "inherit" },
    );
    onTestFinished(() => void agent.kill("SIGKILL"));
    // Anna uses the leader, and Ben a follower.
    const proxies = urls.map((url) => new FaultyProxy(url));
    for (const proxy of proxies) {
      await proxy.start();
      onTestFinished(() => proxy.stop());
    }
    const anna = await signIn("anna", proxies.map(({ url }) => url).join());
    const tab = await anna.context().newPage();
    await tab.goto(anna.url());
    const ben = await signIn("ben", [...urls].reverse().join());
    const sent = ["one", "two", "three", "four", "five", "six", "seven"];
    await say(anna, "one");
    for (const page of [anna, tab]) await shows(page, 1);
    for (const proxy of proxies) proxy.setOffline(true);
    for (const [index, body] of sent.slice(1, 4).entries()) {
      await say(index % 2 ? tab : anna, body);
      for (const page of [anna, tab])
        await page.waitForSelector(`.unsent:has-text('${body}')`);
    }
    for (const page of [anna, tab]) {
      await page.reload();
      await page.waitForSelector(".status[data-status=offline]");
      await page.waitForSelector(".message:not(.unsent)");
      expect(await lines(page)).toEqual(sent.slice(0, 4));
    }
    for (const proxy of proxies) proxy.setOffline(false);
    await say(anna, "five");
    await anna.waitForSelector(".bubble:has-text('five')");
    await ben.waitForSelector(".bubble:has-text('two')");
    await leader.stop("SIGKILL");
    for (const body of sent.slice(5)) await say(tab, body);
    await shows(ben, sent.length);
    await say(ben, "@assistant four");
    for (const page of [anna, tab, ben]) {
      await shows(page, sent.length + 2);
      expect(await lines(page)).toEqual([
        ...sent,
        "@assistant four",
        "First said by anna: “four”",
      ]);
    }
  },
);

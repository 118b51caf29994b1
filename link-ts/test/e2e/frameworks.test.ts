// Runs the React, Vue and Svelte components of docs/sdk/frameworks.md in Chromium, on one page with one client.
// @tier slow
import { createRequire } from "node:module";
import type { Browser, Page } from "playwright-core";
import {
  afterAll,
  afterEach,
  beforeAll,
  expect,
  onTestFinished,
  test,
  vi,
} from "vitest";
import type { ref } from "vue";
import { Auth, createClient, type KalamClient } from "../../dist/node.js";
import { bundleComponents } from "../support/components.js";
import { blocksOf } from "../support/doc-examples.js";
import { launch, open, Pages } from "../support/pages.js";
import { TestServer } from "../support/server.js";

type Framework = "react" | "vue" | "svelte";
type Props = { room?: string; startAt?: bigint; initialRows?: object[] };

/** The functions of the test page. */
declare const app: {
  client: KalamClient;
  /** Adds a component, or hydrates `html`. */
  mount(framework: Framework, name: string, props: Props, html?: string): void;
  setProps(props: Props): void;
  unmountAll(): void;
  /** Restores the state of a new page. */
  reset(): void;
  ref: typeof ref;
  /** Replaces the client of the Vue components. */
  setVueClient(client: KalamClient): void;
};

const GUIDE = "docs/sdk/frameworks.md";
const FRAMEWORKS: Framework[] = ["react", "vue", "svelte"];

const components = Object.fromEntries(
  ["tsx", "vue", "svelte"].flatMap((extension) =>
    ["Messages", "History"].map((name, index) => [
      `${name}.${extension}`,
      blocksOf(GUIDE, extension)[index] as string,
    ]),
  ),
);

const IMPORTS = `
  import { createElement, StrictMode } from "react";
  import * as vue from "vue";
  import { KalamProvider } from "kalam-link/react";
  import { kalamPlugin } from "kalam-link/vue";
  import { client } from "./client";
  const components = {};
  ${Object.keys(components)
    .map(
      (file, index) =>
        `import C${index} from "./${file}"; components["${file}"] = C${index};`,
    )
    .join("\n")}
  const reactTree = (name, props) => createElement(StrictMode, {},
    createElement(KalamProvider, { client }, createElement(components[name + ".tsx"], props)));`;

const SERVER = `${IMPORTS}
  import { renderToString } from "react-dom/server";
  import { renderToString as renderVue } from "vue/server-renderer";
  import { render } from "svelte/server";
  export const renderers = {
    react: (name, props) => renderToString(reactTree(name, props)),
    vue: (name, props) => renderVue(vue.createSSRApp(components[name + ".vue"], props).use(kalamPlugin, client)),
    svelte: (name, props) => render(components[name + ".svelte"], { props }).body,
  };`;

const PAGE = `${IMPORTS}
  import { createRoot, hydrateRoot } from "react-dom/client";
  import * as svelte from "svelte";
  import { SvelteMap } from "svelte/reactivity";
  const vueClient = vue.ref(client);
  const mounters = {
    react(name, props, target, isRendered) {
      const root = isRendered ? hydrateRoot(target, reactTree(name, props)) : createRoot(target);
      const setProps = (props) => root.render(reactTree(name, props));
      if (!isRendered) setProps(props);
      return { setProps, unmount: () => root.unmount() };
    },
    vue(name, props, target, isRendered) {
      const current = vue.shallowRef(props);
      const app = (isRendered ? vue.createSSRApp : vue.createApp)(() => vue.h(components[name + ".vue"], current.value));
      app.use(kalamPlugin, vueClient).mount(target);
      return { setProps: (props) => { current.value = props; }, unmount: () => app.unmount() };
    },
    svelte(name, props, target, isRendered) {
      const current = new SvelteMap([["props", props]]);
      const component = (isRendered ? svelte.hydrate : svelte.mount)(components[name + ".svelte"], {
        target,
        props: new Proxy({}, { get: (_, key) => current.get("props")[key] }),
      });
      return { setProps: (props) => current.set("props", props), unmount: () => svelte.unmount(component) };
    },
  };
  const mounted = [];
  globalThis.app = {
    client,
    ref: vue.ref,
    mount(framework, name, props, html = "") {
      const target = document.body.appendChild(document.createElement("section"));
      target.innerHTML = html;
      mounted.push(mounters[framework](name, props, target, html !== ""));
    },
    setProps: (props) => mounted.forEach((one) => one.setProps(props)),
    unmountAll: () => mounted.splice(0).forEach((one) => one.unmount()),
    reset() {
      app.unmountAll();
      client.unsubscribeAll();
      vueClient.value = client;
      document.body.replaceChildren();
    },
    setVueClient: (client) => { vueClient.value = client; },
  };`;

let server: TestServer;
let root: KalamClient;
let pages: Pages;
let browser: Browser;
let page: Page;
let errors: string[];
/** The warnings of the frameworks. */
const warnings: string[] = [];
let renderers: Record<
  Framework,
  (name: string, props: Props) => string | Promise<string>
>;

beforeAll(async () => {
  server = await TestServer.start();
  const { url, user, password } = server;
  root = createClient({ url, auth: Auth.basic(user, password) });
  await root.query(`${blocksOf(GUIDE, "sql")[0]}
    CREATE USER ann WITH PASSWORD 'Secret-123!';
    INSERT INTO messages VALUES ('lobby', 1, 'one'), ('attic', 2, 'two');
    INSERT INTO messages SELECT 'long', value, CAST(value AS TEXT) FROM generate_series(1, 200)`);
  const client = `import { Auth, createClient } from "kalam-link";
    export const client = createClient({ url: "${url}", auth: Auth.basic("${user}", "${password}") });`;
  const [script, renderer] = await Promise.all([
    bundleComponents(PAGE, { ...components, client }, "browser"),
    bundleComponents(
      SERVER,
      { ...components, client: "export const client = serverClient;" },
      "node",
    ),
  ]);
  const module = { exports: { renderers } };
  const load = new Function("module", "require", "serverClient", renderer);
  load(module, createRequire(import.meta.url), root);
  ({ renderers } = module.exports);
  pages = new Pages(import.meta.dirname, {
    "/index.html":
      '<!doctype html><link rel="icon" href="data:,"><script type="module" src="/page.js"></script>',
    "/page.js": script,
  });
  await pages.start();
  browser = await launch();
  ({ page, errors } = await open(browser, pages.url));
  page.on("console", (message) => {
    if (["warning", "error"].includes(message.type()))
      warnings.push(message.text());
  });
});

afterAll(async () => {
  await browser?.close();
  await pages?.stop();
  await server?.dispose();
});

afterEach(async () => {
  await page.evaluate(() => app.reset());
  expect([...errors.splice(0), ...warnings.splice(0)]).toEqual([]);
});

const mount = (...args: Parameters<typeof app.mount>) =>
  page.evaluate((args) => app.mount(...args), args);
const setProps = (props: Props) =>
  page.evaluate((props) => app.setProps(props), props);
const becomes = <T>(read: () => Promise<T>) =>
  expect.poll(read, { timeout: 90_000, interval: 10 });
const subscriptions = () =>
  becomes(() => page.evaluate(() => app.client.getSubscriptionCount()));

/** Returns the items of each list, followed by `…` while it is busy. */
const lists = () =>
  page.$$eval("ul, ol", (lists) =>
    lists.map(
      ({ children, ariaBusy }) =>
        [...children].map(({ textContent }) => textContent).join() +
        (ariaBusy === "true" ? "…" : ""),
    ),
  );

test("120 components of three frameworks share one subscription", async () => {
  await page.evaluate((frameworks) => {
    for (const framework of frameworks)
      for (let count = 0; count < 40; count += 1)
        app.mount(framework, "Messages", { room: "hall" });
  }, FRAMEWORKS);
  await becomes(lists).toEqual(Array(120).fill(""));
  await root.insert("messages", { room: "hall", id: 1n, body: "hello" });
  await becomes(lists).toEqual(Array(120).fill("hello"));
  await subscriptions().toBe(1);
  await page.evaluate(() => app.unmountAll());
  await subscriptions().toBe(0);
});

test.each(FRAMEWORKS)(
  "%s follows its parameters, and skips a query",
  async (framework) => {
    const shows = (text: string) => becomes(lists).toEqual([text]);
    await mount(framework, "Messages", { room: "lobby" });
    await shows("one");
    await page.evaluate(() => app.client.disconnect());
    const subscriptionId = () =>
      page.evaluate(() => app.client.getSubscriptions()[0]?.id);
    const before = await subscriptionId();
    await setProps({ room: "attic" });
    await becomes(subscriptionId).not.toBe(before);
    await shows("…");
    await page.evaluate(() => app.client.connect());
    await shows("two");
    await subscriptions().toBe(1);
    await setProps({});
    await shows("");
    await subscriptions().toBe(0);
    await setProps({ room: "lobby" });
    await shows("one");
  },
);

test.each(FRAMEWORKS)(
  "%s opens a chat at a message, and pages both ways",
  async (framework) => {
    const shows = (newest: number, oldest: number) =>
      becomes(lists).toEqual([
        Array.from(
          { length: newest - oldest + 1 },
          (_, at) => newest - at,
        ).join(),
      ]);
    await mount(framework, "History", { room: "long", startAt: 90n });
    await shows(90, 41);
    await page.click("text=Older");
    await shows(90, 1);
    for (const newest of [140, 190, 200]) {
      await page.click("text=Newer");
      await shows(newest, 1);
    }
    await becomes(() => page.locator("button").count()).toBe(0);
    await setProps({ room: "long" });
    await shows(200, 151);
    await subscriptions().toBe(1);
    await page.evaluate(() => app.unmountAll());
    await subscriptions().toBe(0);
  },
);

test.each(FRAMEWORKS)(
  "%s renders on a server without a live query, and hydrates next to a live component",
  async (framework) => {
    const live = vi.spyOn(root, "live");
    onTestFinished(() => live.mockRestore());
    const props = {
      room: "lobby",
      initialRows: [{ id: 9n, body: "rendered" }],
    };
    const html = await renderers[framework]("Messages", props);
    expect(html).toContain("<li>rendered</li>");
    expect(await renderers[framework]("History", { room: "long" })).toContain(
      "<ol>",
    );
    await mount(framework, "Messages", { room: "lobby" });
    await becomes(lists).toEqual(["one"]);
    await mount(framework, "Messages", props, html);
    await becomes(lists).toEqual(["one", "one"]);
    expect(live).not.toHaveBeenCalled();
  },
);

test("Vue's ref holds a client and its objects", async () => {
  const rows = await page.evaluate(async () => {
    const client: KalamClient = app.ref(app.client).value;
    const sql = "SELECT body FROM messages WHERE room = 'lobby'";
    const held = app.ref({
      live: client.live(sql),
      ann: client.as("ann"),
    }).value;
    return [...(await held.live.ready()), await held.ann.queryOne(sql)];
  });
  expect(rows).toMatchObject([{ body: "one" }, { body: "one" }]);
});

test("Vue discards its rows when the client is replaced", async () => {
  await mount("vue", "Messages", { room: "lobby" });
  await becomes(lists).toEqual(["one"]);
  await page.evaluate(async () => {
    const ann = app.client.connectAs("ann");
    await ann.disconnect();
    app.setVueClient(ann);
  });
  await becomes(lists).toEqual(["…"]);
  await subscriptions().toBe(0);
});

// The npm packages of the server and the shell. Except in the long tests, they contain wrapper scripts instead of the large binaries.
// @tier slow
import { execFile, spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { delimiter, dirname, join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { isLong } from "../support/form.js";
import { binary, until } from "../support/server.js";

vi.setConfig({ testTimeout: 600_000 });

const REPOSITORY = join(import.meta.dirname, "../../..");
const PLATFORM = `@kalamdb/${process.platform}-${process.arch}`;
const home = mkdtempSync(join(tmpdir(), "kalam-npm-"));
const programs = join(home, "programs");
/** The tarballs that the registry has, by their packages' names, and the paths that it was asked for. */
const published = new Map<string, { manifest: object; bytes: Buffer }>();
const requests: string[] = [];
let registry: string;

const server = createServer((request, response) => {
  const path = decodeURIComponent(request.url?.slice(1) ?? "");
  requests.push(path);
  const found = published.get(path.replace(/\/-\/.*/, ""));
  if (!found) return void response.writeHead(404).end("{}");
  if (path.endsWith(".tgz")) return void response.end(found.bytes);
  const { name, version } = found.manifest as Record<string, string>;
  const dist = {
    tarball: `${registry}${name}/-/package.tgz`,
    integrity: `sha512-${createHash("sha512").update(found.bytes).digest("base64")}`,
  };
  const versions = { [`${version}`]: { ...found.manifest, dist } };
  response.setHeader("content-type", "application/json");
  response.end(
    JSON.stringify({ name, "dist-tags": { latest: version }, versions }),
  );
});

beforeAll(async () => {
  await once(server.listen(0, "127.0.0.1"), "listening");
  registry = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;
  mkdirSync(programs);
  for (const name of ["kalam", "kalamdb-server"]) {
    const [real, path] = [join(dirname(binary), name), join(programs, name)];
    if (isLong) symlinkSync(real, path);
    else writeFileSync(path, `#!/bin/sh\nexec '${real}' "$@"`, { mode: 0o755 });
  }
});

afterAll(() => {
  server.close();
  rmSync(home, { recursive: true });
});

/** Returns a directory whose commands have neither Rust nor KalamDB on their `PATH`. */
function directoryOf(name: string, variables: Record<string, string>) {
  const cwd = join(home, name);
  mkdirSync(cwd);
  const hasNeither = (path: string) =>
    !["cargo", "kalam"].some((name) => existsSync(join(path, name)));
  const env = {
    ...Object.fromEntries(
      Object.entries(process.env).filter(
        ([name]) =>
          !/^npm_config_(workspace|local_prefix)|^NODE_ENV$/.test(name),
      ),
    ),
    PATH: process.env.PATH?.split(delimiter).filter(hasNeither).join(delimiter),
    XDG_CONFIG_HOME: join(home, "config"),
    XDG_CACHE_HOME: join(home, "cache"),
    NO_COLOR: "1",
    MODEL: "",
    OPENAI_MODEL: "",
    ...variables,
  };
  const run = async (program: string, ...args: string[]) =>
    (await promisify(execFile)(program, args, { cwd, env })).stdout.trim();
  const read = (path: string) => readFileSync(join(cwd, path), "utf8");
  return { cwd, env, run, read };
}

async function pack(...args: string[]): Promise<string> {
  const [form = "", ...rest] = args;
  const script = join(REPOSITORY, "packaging/npm/pack.mjs");
  const packed = await promisify(execFile)(script, [form, home, ...rest]);
  return packed.stdout.trim();
}

test("the published packages install only this platform's binaries, and a project lists their version", async () => {
  const { cwd, run, read } = directoryOf("published", {
    npm_config_registry: registry,
    npm_config_cache: join(home, "npm-cache"),
  });
  for (const path of [await pack("main"), await pack("platform", programs)]) {
    const text = await run("tar", "-xzOf", path, "package/package.json");
    const manifest = JSON.parse(text);
    published.set(manifest.name, { manifest, bytes: readFileSync(path) });
  }
  const { version } = Object(published.get("kalamdb")?.manifest);
  writeFileSync(join(cwd, "package.json"), '{"dependencies":{"vite":"*"}}');
  await run("npx", "--yes", "kalamdb", "init", "notes");
  expect(JSON.parse(read("package.json")).devDependencies).toEqual({
    kalamdb: version,
  });

  // This registry has no other packages.
  await run("npm", "pkg", "delete", "dependencies");
  await run("npm", "install", "--no-audit");
  expect(readdirSync(join(cwd, "node_modules/@kalamdb"))).toEqual([
    PLATFORM.split("/")[1],
  ]);
  expect(await run("npx", "--no", "kalam", "dev", "--check")).toContain(
    "Generated the types",
  );
  writeFileSync(join(cwd, "migrations/0002_wrong.sql"), "CREATE TABEL t;");
  await expect(
    run("npx", "--no", "kalam", "dev", "--check"),
  ).rejects.toMatchObject({
    code: 1,
    stderr: expect.stringContaining("0002_wrong.sql"),
  });
  expect(existsSync(join(cwd, ".kalam"))).toBe(false);

  rmSync(join(cwd, "node_modules", PLATFORM), { recursive: true });
  await expect(run("node_modules/.bin/kalam")).rejects.toThrow(
    `${PLATFORM} is not installed`,
  );
});

test("two commands turn the local tarball into a running assistant, without a registry for our names", async () => {
  requests.length = 0;
  const { cwd, env, run, read } = directoryOf("local", {
    "npm_config_@kalamdb:registry": registry,
    npm_config_prefer_offline: "true",
  });
  const tarball = await pack("local", programs);
  await run("npx", "--yes", `file:${tarball}`, "init", "assistant");
  const { packages } = JSON.parse(read("package-lock.json"));
  for (const name of ["kalamdb", "kalam-link"])
    expect(packages[`node_modules/${name}`].resolved).toMatch(/^file:/);
  expect(requests).toEqual([]);

  const ports = ["--app-port", "0", "--server-port", "0"];
  const dev = spawn("node_modules/.bin/kalam", ["dev", ...ports], { cwd, env });
  const closed = once(dev, "close");
  onTestFinished(() => void dev.kill());
  let output = "";
  for (const stream of [dev.stdout, dev.stderr])
    stream.on("data", (chunk) => {
      output += chunk;
    });
  await until(() => {
    expect(dev.exitCode, output).toBeNull();
    return /Local:/.test(output) && /echo model/.test(output);
  }, "the web app and the worker");
  const response = await fetch(/Web app: +(\S+)/.exec(output)?.[1] ?? "");
  expect(await response.text()).toContain("main.tsx");
  // The output closes only when the server and Vite have exited too.
  dev.kill();
  expect(await closed).toEqual([0, null]);

  // Without `npm test`, the launchers are not on the `PATH` either.
  await run(
    "node",
    "node_modules/vitest/vitest.mjs",
    "run",
    "--hookTimeout",
    "600000",
    "--testTimeout",
    "600000",
  );

  // The manual has each page that AGENTS.md names, and no broken links.
  const manual = join(cwd, "node_modules/kalam-link/docs");
  const named = read("AGENTS.md").match(/(?<=`)\w+\/[\w-]+\.md/g) ?? [];
  expect(named.length).toBeGreaterThan(10);
  const linked = readdirSync(manual, { recursive: true, encoding: "utf8" })
    .filter((path) => path.endsWith(".md"))
    .flatMap((path) => {
      const text = readFileSync(join(manual, path), "utf8");
      const links = text
        .replace(/```.*?```/gs, "")
        .match(/(?<=\]\()(?!\w+:)[^)#\s]+/g);
      return (links ?? []).map((link) => join(dirname(path), link));
    });
  const missing = [...named, ...linked].filter(
    (path) => !existsSync(join(manual, path)),
  );
  expect(missing).toEqual([]);
});

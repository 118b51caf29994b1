// `packaging/publish.sh` with stand-ins for docker, gh, npm and cargo, so nothing is published.
// @tier slow
import { execFileSync, spawnSync } from "node:child_process";
import {
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";

const root = join(import.meta.dirname, "../../..");
const read = (path: string) => readFileSync(join(root, path), "utf8");
const { version } = JSON.parse(read("link-ts/package.json"));
const METADATA = JSON.stringify({
  packages: [
    { name: "core", publish: null },
    { name: "link", publish: null },
    { name: "server", publish: [] },
  ],
});
let directory: string;

beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), "kalam-publish-"));
  mkdirSync(join(directory, "package"));
  writeFileSync(join(directory, "package/package.json"), '{"name":"link"}');
  execFileSync("tar", ["-czf", "link.tgz", "package"], { cwd: directory });
});
afterAll(() => rmSync(directory, { recursive: true }));

/** `lookup` is the shell code that handles registry lookups. Every other command is recorded and returned. */
function publish(args: string, lookup: string) {
  const log = join(directory, "log");
  writeFileSync(log, "");
  for (const tool of ["docker", "gh", "npm", "cargo"])
    writeFileSync(
      join(directory, tool),
      `#!/bin/sh
      fail() { echo "$1" >&2; exit 1; }
      case " $* " in
        *" metadata "*) echo '${METADATA}' ;;
        *" inspect "* | *" view "* | *" info "*) ${lookup} ;;
        *) echo "${tool} $*" >>"$LOG" ;;
      esac`,
      { mode: 0o755 },
    );
  const { status } = spawnSync(
    join(root, "packaging/publish.sh"),
    args.split(" "),
    {
      cwd: directory,
      env: { PATH: directory + delimiter + process.env.PATH, LOG: log },
    },
  );
  const commands = readFileSync(log, "utf8")
    .replaceAll(version, "V")
    .split("\n")
    .slice(0, -1);
  return { status, commands };
}

const UPLOAD = [
  "gh release upload vV --clobber a b",
  "gh release edit vV --draft=false",
];
const CARGO = "cargo publish --locked --allow-dirty --no-verify";
const PARTS = [
  {
    args: "image name latest",
    missing: "ERROR: name: not found",
    last: ["latest", "V"].map(
      (tag) =>
        `docker buildx imagetools create --tag name:${tag} name:V-x86_64 name:V-arm64`,
    ),
  },
  {
    args: "files notes a b",
    missing: "release not found",
    last: [expect.stringContaining("gh release create vV --draft"), ...UPLOAD],
  },
  {
    args: "npm ./link.tgz next",
    missing: "npm error code E404",
    last: ["npm publish ./link.tgz --access public --provenance --tag next"],
  },
  {
    args: "crates",
    missing: "error: could not find it in registry",
    last: [`${CARGO} --package core --package link`],
  },
];

test.each(PARTS)(
  "$args: publishes what is missing",
  ({ args, missing, last }) => {
    const { status, commands } = publish(args, `fail '${missing}'`);
    expect([status, commands.slice(-last.length)]).toEqual([0, last]);
  },
);

test.each(PARTS)("$args: a rerun changes nothing", ({ args }) => {
  // `false` is what gh prints for a release that is not a draft.
  expect(publish(args, "echo false")).toEqual({ status: 0, commands: [] });
});

test.each(PARTS)("$args: stops if the registry is down", ({ args }) => {
  expect(publish(args, "fail 'HTTP 503'")).toEqual({ status: 1, commands: [] });
});

test("a rerun completes a draft release and a partly published workspace", () => {
  expect(publish("files notes a b", "echo true").commands).toEqual(UPLOAD);
  expect(
    publish("crates", `case "$*" in *link@*) fail 'could not find' ;; esac`)
      .commands,
  ).toEqual([`${CARGO} --package link`]);
});

test("the workflow publishes only through the script, and has no npm token", () => {
  const workflow = read(".github/workflows/release.yml");
  expect(workflow.match(/(?<=packaging\/publish\.sh )\w+/g)).toEqual([
    "image",
    "files",
    "npm",
    "crates",
  ]);
  expect(workflow).not.toMatch(/NPM_TOKEN|_authToken/);
});

// Runs `kalam dev` in a project that has no web app.
// @tier slow
import { expect, test, vi } from "vitest";
import { Project } from "../support/project.js";

vi.setConfig({ testTimeout: 600_000 });

function createProject(): Project {
  const project = new Project({}, "notes");
  const { kalam } = JSON.parse(project.read("package.json"));
  const scripts = { dev: "echo Local: && sleep 600" };
  const dependencies = { "kalam-link": "file:vendor/kalam-link.tgz" };
  const manifest = { kalam, scripts, dependencies };
  project.write("package.json", JSON.stringify(manifest));
  return project;
}

test("the seed file is loaded once into each new database", async () => {
  const project = createProject();
  const count = () => project.kalam("-Atc", "SELECT count(*) FROM app.tags");
  project.write("seed.sql", "INSERT INTO app.tags (id) VALUES (DEFAULT);");
  project.write("migrations/0002_tags.sql", "CREATE TABEL app.tags;");
  const ports = ["--app-port", "0", "--server-port", "0"];
  project.spawn("kalam", "dev", ...ports);
  await project.prints(/Save a correction/);
  await project.stop();

  const table = "CREATE SHARED TABLE app.tags (id SERIAL PRIMARY KEY);";
  project.write("migrations/0002_tags.sql", table);
  for (const args of [[], [], ["--reset"]]) {
    await project.start(...args);
    expect(count()).toBe("1");
    await project.stop();
  }
});

test("the client of an earlier version is replaced", async () => {
  const project = createProject();
  const client = () => project.read("node_modules/kalam-link/package.json");
  const old = { name: "kalam-link", version: "0.1.0", description: "Outdated" };
  project.write(".old/package/package.json", JSON.stringify(old));
  project.run("tar", "-czf", "vendor/kalam-link.tgz", "-C", ".old", "package");
  project.run("npm", "install", "--no-audit");
  project.run("mkdir", "-p", "node_modules/.bin");
  expect(client()).toContain("Outdated");

  await project.start();
  expect(client()).not.toContain("Outdated");
  await project.stop();
  project.run("npm", "ci", "--no-audit");
  expect(client()).not.toContain("Outdated");
});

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

// Tests psql. Its headings and the columns of `\l` depend on its version, so the tests leave them out.
import { expect, test } from "vitest";
import { useListener } from "./listener.js";

const { url, run } = useListener();

function psql(input: string, ...flags: string[]) {
  return run("psql", ["-XAq", ...flags, "-f-", url()], { input });
}

async function lines(input: string, flag = "-t"): Promise<string[]> {
  const { stdout, stderr } = await psql(input, flag);
  expect(stderr).toBe("");
  return stdout.trim().split(/\n */);
}

test("meta-commands describe the schema", async () => {
  await lines(`
    CREATE SCHEMA shop;
    CREATE USER TABLE shop.makers (id INT PRIMARY KEY);
    CREATE USER TABLE shop.items (
      id BIGINT PRIMARY KEY, name VARCHAR(20) NOT NULL, stock INT DEFAULT 1 CONSTRAINT in_stock CHECK (stock > 0),
      maker INT CONSTRAINT made_by REFERENCES shop.makers ON DELETE CASCADE);
    CREATE INDEX by_name ON shop.items (name);
    CREATE VIEW shop.names AS SELECT name FROM shop.items;`);
  const list = async (command: string) =>
    (await lines(`SET search_path = shop;\n${command}`)).map((line) =>
      line.split("|", 3).join(" "),
    );

  expect(await list("\\l")).toEqual([
    expect.stringMatching(/^kalamdb \w+ UTF8$/),
  ]);
  expect((await list("\\dn")).join()).toMatch(/public .*shop /);
  expect(await list("\\dt")).toEqual(["shop items table", "shop makers table"]);
  expect(await list("\\dv")).toEqual(["shop names view"]);
  expect(await list("\\di")).toEqual(
    expect.arrayContaining(["shop by_name index", "shop items_pkey index"]),
  );
  expect(await lines("\\d shop.items", "-Pfooter=on")).toEqual(
    expect.arrayContaining([
      "id|bigint||not null|",
      "name|character varying(20)||not null|",
      "stock|integer|||1",
      '"items_pkey" PRIMARY KEY, btree (id)',
      '"by_name" btree (name)',
      '"in_stock" CHECK (stock > 0)',
      '"made_by" FOREIGN KEY (maker) REFERENCES shop.makers(id) ON DELETE CASCADE',
    ]),
  );
});

test("routines and triggers are described, with their code only for administrators", async () => {
  expect(
    await lines(`
    CREATE USER TABLE counts (id INT PRIMARY KEY, n INT);
    CREATE FUNCTION secret() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
      NEW.n := 7; RETURN NEW;
    END;
    $$;
    CREATE TRIGGER fill BEFORE INSERT ON counts FOR EACH ROW EXECUTE FUNCTION secret();
    CREATE FUNCTION put(INT) RETURNS INT LANGUAGE sql AS $f$ INSERT INTO counts (id) VALUES ($1) RETURNING n AS secret; $f$;
    GRANT EXECUTE ON FUNCTION put TO user;
    CREATE USER 'ann' WITH INTERNAL;
    SELECT put(1);
    \\df`),
  ).toEqual([
    "7",
    "public|put|integer|integer|func",
    "public|secret|trigger||func",
  ]);
  const describe = "\\d counts\n\\df+";
  const trigger = "fill BEFORE INSERT ON counts FOR EACH ROW";
  const forAdmin = await lines(describe, "-Pfooter=on");
  expect(forAdmin).toContain(`${trigger} EXECUTE FUNCTION secret()`);
  expect(forAdmin.join()).toContain("AS secret");
  const forUser = await lines(`SET ROLE ann;\n${describe}`, "-Pfooter=on");
  expect(forUser).toContain(trigger);
  expect(forUser.join()).toContain("public|put|");
  expect(forUser.join()).not.toContain("secret");
});

test.each([
  ["text", ""],
  ["csv", "CSV HEADER"],
])(
  "\\copy restores the rows that it exported as %s",
  async (format, options) => {
    const table = `copy_${format}`;
    expect(
      await lines(String.raw`
    CREATE USER TABLE ${table} (id INT PRIMARY KEY, body TEXT, raw BYTEA, at TIMESTAMPTZ);
    INSERT INTO ${table} VALUES (1, 'é,"\' || chr(10) || 'b', '\x00ff'::bytea, '2026-01-31 12:30:00.5+02'), (2, '', NULL, NULL);
    \copy ${table} TO '${table}' ${options}
    DELETE FROM ${table};
    \copy ${table} FROM '${table}' ${options}
    \pset null NULL
    SELECT * FROM ${table} ORDER BY id;`),
    ).toEqual([
      '1|é,"\\',
      "b|\\x00ff|2026-01-31 10:30:00.5+00",
      "2||NULL|NULL",
    ]);
  },
);

test("a script continues after errors, unless ON_ERROR_STOP is set", async () => {
  const { stdout, stderr } = await psql(
    `
    CREATE TABLE script (id INT PRIMARY KEY);
    SELEC 1;
    INSERT INTO script VALUES (1);
    BEGIN;
    INSERT INTO script VALUES (2);
    INSERT INTO script VALUES (1);
    SELECT 1;
    COMMIT;
    SELECT id FROM script;`,
    "-t",
    "-vVERBOSITY=sqlstate",
  );
  expect(stderr.match(/(?<=ERROR: +)\w+/g)).toEqual([
    "42601",
    "23505",
    "25P02",
  ]);
  expect(stdout).toBe("1\n");

  const stopped = await psql(
    "DELETE FROM script; SELECT * FROM missing;",
    "--single-transaction",
    "-vON_ERROR_STOP=1",
  );
  expect(stopped.code).toBe(3);
  expect(await lines("SELECT id FROM script")).toEqual(["1"]);
});

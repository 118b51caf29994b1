// Tests `client.call`: its arguments, its errors, and its place among the other writes.
import { afterAll, beforeAll, expect, test } from "vitest";
import { clientFactories } from "../support/clients.js";
import { TestServer } from "../support/server.js";

let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell(
    "-c",
    `CREATE NAMESPACE app; CREATE USER TABLE app.credits (id INT PRIMARY KEY, amount BIGINT);
    CREATE USER 'ann' WITH INTERNAL;
    CREATE FUNCTION app.spend(account INT, "Cost" BIGINT DEFAULT 1) RETURNS BIGINT LANGUAGE plpgsql AS $$
    DECLARE rest BIGINT;
    BEGIN
      UPDATE credits SET amount = amount - "Cost" WHERE id = account RETURNING amount INTO rest;
      IF rest < 0 THEN RAISE EXCEPTION 'too few credits' USING HINT = 'buy more'; END IF;
      RETURN rest;
    END $$;
    GRANT EXECUTE ON FUNCTION app.spend TO user;
    CREATE FUNCTION app.echo(at TIMESTAMP, raw BYTES, doc JSON) RETURNS TABLE (a TIMESTAMP, r BYTES, d JSON)
    LANGUAGE sql AS $$ SELECT $1, $2, $3 $$`,
  );
});

afterAll(() => server.dispose());

const { connect } = clientFactories(() => server);

test("a call takes named or positional arguments, and runs in order with other writes", async () => {
  for (const client of [connect(), connect().as("ann")]) {
    const [, ...results] = await Promise.all([
      client.insert("credits", { id: 1, amount: 10 }),
      client.call("app.spend", { Cost: 2n, account: 1 }),
      client.call("spend", [1, 3]),
      client.call("spend", { account: 1, Cost: undefined }),
      client.call("spend", [1, undefined]),
    ]);
    expect(results.flat().map(({ spend }) => spend)).toEqual([8n, 5n, 4n, 3n]);
  }
  const [a, r] = [new Date(1e12), Uint8Array.of(0, 255)];
  expect(await connect().call("echo", [a, r, { n: 1 }])).toEqual([
    { a, r, d: '{"n":1}' },
  ]);
});

test("a repeated request id and a rolled back transaction spend nothing", async () => {
  const client = connect();
  await client.insert("credits", { id: 2, amount: 10 });
  for (const ordered of [true, true, false])
    expect(
      await client.call("spend", [2], { requestId: "once", ordered }),
    ).toEqual([{ spend: 9n }]);
  const undone = client.transaction(async (tx) => {
    expect(await tx.call("spend", [2])).toEqual([{ spend: 8n }]);
    throw new Error("undo");
  });
  await expect(undone).rejects.toThrow("undo");
  expect(await client.queryOne("SELECT spend(2)")).toEqual({ spend: 8n });
});

test("an error has its SQLSTATE and context on every transport", async () => {
  const client = connect();
  await client.insert("credits", { id: 3, amount: 0 });
  for (const call of [
    () => client.call("spend", [3]),
    () => client.call("spend", [3], { ordered: false }),
    () => client.transaction((tx) => tx.call("spend", [3])),
  ])
    await expect(call()).rejects.toMatchObject({
      code: "SQL_EXECUTION_ERROR",
      message: "too few credits",
      hint: "buy more",
      sqlstate: "P0001",
      context: "function app.spend, line 5",
    });
});

test("names cannot contain SQL", async () => {
  const client = connect();
  await expect(client.call("spend(1); --")).rejects.toMatchObject({
    code: "INVALID_INPUT",
  });
  await expect(
    client.call("spend", { 'account" => 1, "Cost': 1 }),
  ).rejects.toThrow();
});

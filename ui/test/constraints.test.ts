// @tier slow

import { expect, test } from "vitest";
import { Fixture } from "./support/fixture";

const fixture = new Fixture(`
CREATE NAMESPACE shop;
CREATE SHARED TABLE shop.products (region TEXT, sku INT, title TEXT, PRIMARY KEY (region, sku));
CREATE SHARED TABLE shop.orders (
  id INT PRIMARY KEY, area TEXT, item INT, quantity INT CHECK (quantity > 0), replaces INT REFERENCES shop.orders,
  CONSTRAINT ordered FOREIGN KEY (area, item) REFERENCES shop.products ON DELETE CASCADE);
CREATE SHARED TABLE shop.receipts (id INT PRIMARY KEY, order_id INT REFERENCES shop.orders ON DELETE CASCADE);
INSERT INTO shop.products VALUES ('north', 7, 'Sledge'), ('o''ahu', 7, 'Surfboard'), ('o''ahu', 8, 'Wax');
INSERT INTO shop.orders VALUES (1, 'o''ahu', 7, 1, NULL), (2, 'north', NULL, 3, 1)`);

test("shows constraints and follows foreign keys", async () => {
  const root = await fixture.visit("/data/shop/orders");
  const links = root.page.getByRole("button", { name: /^Open the referenced/ });
  // The second order has no product, because its key contains a NULL.
  await expect.poll(() => links.count()).toBe(3);
  await root.inspect("foreign-keys");
  await links.last().click();
  await root.seesRows([["1", "o'ahu", "7", "1", "NULL"]]);
  await root.inGrid("ArrowRight", "Alt+Enter");
  await root.seesRows([["o'ahu", "7", "Surfboard"]]);

  await root.inGrid("Delete");
  await root.sees(
    "This also deletes the referencing rows in shop.orders, shop.receipts.",
  );
  await root.press("Cancel");

  await root.press("Structure");
  await root.sees("Referenced by");
  await root.press("shop.orders", "link");
  await root.sees("Rows 1–1");
  await root.press("Structure");
  await root.sees("CHECK (quantity > 0)");
  await root.sees(
    "FOREIGN KEY (area, item) REFERENCES shop.products (region, sku) ON DELETE CASCADE",
  );
  await root.inspect("constraints");
});

test("the row form has typed inputs, lists referenced rows, and keeps its button on screen", async () => {
  await fixture.root.query(`CREATE SHARED TABLE shop.couriers (id INT PRIMARY KEY, name TEXT);
    INSERT INTO shop.couriers SELECT n, 'Courier ' || n FROM generate_series(1, 150) AS numbers(n);
    CREATE SHARED TABLE shop.parcels (id SERIAL PRIMARY KEY, paid BOOLEAN NOT NULL, due DATE, slot TIME, sent DATETIME, packed TIMESTAMP, extra JSON,
      courier INT REFERENCES shop.couriers, area TEXT, item INT, FOREIGN KEY (area, item) REFERENCES shop.products)`);
  const root = await fixture.visit("/data/shop/parcels");
  const options = (label: string) =>
    expect.poll(() => root.field(label).locator("option").allTextContents());
  await root.press("Insert row");
  await root.sees("Enter a value for paid.");
  const submit = await root.page
    .locator("dialog [type=submit]")
    .evaluate((button) => {
      const { x, y } = button.getBoundingClientRect();
      const { scrollHeight = 0, clientHeight = 0 } =
        button.closest("dialog") ?? {};
      return {
        formScrolls: scrollHeight > clientHeight,
        isOnScreen: document.elementFromPoint(x + 9, y + 9) === button,
      };
    });
  expect(submit).toEqual({ formScrolls: true, isOnScreen: true });

  await options("paid").toEqual(["Required", "true", "false"]);
  await root.fill({ paid: "false" });
  // The order of a date input's parts depends on the system's language, so the test does not type them.
  await root.field("due").fill("2026-01-31");
  await root.field("slot").fill("09:30");
  await root.field("sent").fill("2026-01-31T23:30");
  await root.inspect("row-form");
  await root.press("Use text for packed");
  await root.fill({ packed: "2026-01-30 08:00:00.000001", extra: "{big: 1}" });
  await root.sees("Invalid JSON");
  await root.fill({
    extra: '{"big":9007199254740993}',
    "Search shop.couriers": "ier 142",
  });
  await options("courier").toEqual(["NULL", "Courier 142 · 142"]);
  await options("area").toEqual(["NULL", "north", "o'ahu"]);
  await root.fill({ courier: "142", area: "o'ahu" });
  await options("item").toEqual(["NULL", "Surfboard · 7", "Wax · 8"]);
  await root.fill({ item: "8" });
  await root.confirm("Insert", "INSERT INTO");
  const row = [
    "1",
    "false",
    "2026-01-31",
    "09:30:00",
    "2026-01-31 23:30:00Z",
    "2026-01-30 08:00:00.000001",
    '{"big":9007199254740993}',
    "142",
    "o'ahu",
    "8",
  ];
  await root.seesRows([row]);

  // The picker cannot show microseconds, but must keep them.
  await root.inGrid(...Array(5).fill("ArrowRight"), "Enter");
  expect(await root.field("packed").inputValue()).toBe("2026-01-30T08:00");
  await root.confirm("Update", "08:00:00.000001");
  await root.inGrid("End", "Enter");
  await options("item").toEqual(["NULL", "Surfboard · 7", "Wax · 8"]);
  await root.fill({ item: "7" });
  await root.confirm("Update", "SET item = 7");
  await root.seesRows([row.with(-1, "7")]);
});

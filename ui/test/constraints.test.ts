import { expect, test } from "vitest";
import { Fixture } from "./support/fixture";

const fixture = new Fixture(`
CREATE NAMESPACE shop;
CREATE SHARED TABLE shop.products (region TEXT, sku INT, title TEXT, PRIMARY KEY (region, sku));
CREATE SHARED TABLE shop.orders (
  id INT PRIMARY KEY, area TEXT, item INT, quantity INT CHECK (quantity > 0), replaces INT REFERENCES shop.orders,
  CONSTRAINT ordered FOREIGN KEY (area, item) REFERENCES shop.products ON DELETE CASCADE);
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
  await root.sees("This also deletes the referencing rows in shop.orders.");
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

// Tests Drizzle's migrator and queries.
import { join } from "node:path";
import {
  count,
  desc,
  eq,
  inArray,
  lte,
  relations,
  sql,
  sum,
} from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { migrate } from "drizzle-orm/node-postgres/migrator";
import { expect, test } from "vitest";
import { authors, books } from "./drizzle/schema.js";
import { useListener } from "./listener.js";

const { connect } = useListener();

const authorRelations = relations(authors, ({ many }) => ({
  books: many(books),
}));
const bookRelations = relations(books, ({ one }) => ({
  author: one(authors, { fields: [books.authorId], references: [authors.id] }),
}));

async function migrated() {
  const pool = connect({ options: "-c kalam.table_type=shared" });
  const db = drizzle(pool, {
    schema: { authors, books, authorRelations, bookRelations },
  });
  await migrate(db, {
    migrationsFolder: join(import.meta.dirname, "drizzle/migrations"),
  });
  return db;
}

test("the migrator applies each migration once", async () => {
  await migrated();
  const db = await migrated();
  const { rows } = await db.execute(
    "SELECT count(*) FROM drizzle.__drizzle_migrations",
  );
  expect(rows).toEqual([{ count: "2" }]);
  await expect(
    db.insert(books).values({ authorId: 404, title: "orphan" }),
  ).rejects.toMatchObject({
    cause: { code: "23503", constraint: "books_author_id_authors_id_fk" },
  });
});

test("writes, joins and transactions return their results", async () => {
  const db = await migrated();
  const publishedAt = new Date("2026-01-31T12:30:00.250Z");
  await db.transaction(async (tx) => {
    const [ada] = await tx
      .insert(authors)
      .values([{ name: "ada" }, { name: "bob" }])
      .returning();
    expect(ada).toEqual({
      id: 1,
      name: "ada",
      token: expect.stringMatching(/^[\da-f-]{36}$/),
      profile: {},
      createdAt: expect.any(Date),
    });
    await tx.insert(books).values([
      { authorId: 1, title: "Notes", price: "9.50", publishedAt },
      { authorId: 1, title: "Letters" },
    ]);
    const nested = tx.transaction(async (savepoint) => {
      await savepoint.delete(books);
      savepoint.rollback();
    });
    await expect(nested).rejects.toThrow("Rollback");
  });

  const profile = { languages: ["en"] };
  const upserted = await db
    .insert(authors)
    .values({ name: "ada" })
    .onConflictDoUpdate({ target: authors.name, set: { profile } })
    .returning();
  expect(upserted).toMatchObject([{ id: 1, profile }]);
  await db.update(books).set({ price: sql`${books.price} + ${1}` });
  expect(
    await db.query.books.findFirst({
      where: lte(books.publishedAt, publishedAt),
    }),
  ).toMatchObject({ price: "10.50", publishedAt, inStock: true });

  const joined = await db
    .select()
    .from(authors)
    .innerJoin(books, eq(books.authorId, authors.id))
    .orderBy(books.title)
    .limit(1);
  expect(joined).toMatchObject([
    { authors: { id: 1 }, books: { title: "Letters" } },
  ]);
  const totals = await db
    .select({
      name: authors.name,
      books: count(books.id),
      total: sum(books.price),
    })
    .from(authors)
    .leftJoin(books, eq(books.authorId, authors.id))
    .groupBy(authors.id)
    .orderBy(authors.name);
  expect(totals).toEqual([
    { name: "ada", books: 2, total: "11.50" },
    { name: "bob", books: 0, total: null },
  ]);

  const nested = await db.query.authors.findMany({
    orderBy: authors.id,
    with: {
      books: { orderBy: desc(books.title), limit: 1, with: { author: true } },
    },
  });
  expect(nested).toMatchObject([
    {
      name: "ada",
      books: [
        {
          title: "Notes",
          price: "10.5",
          publishedAt,
          author: { name: "ada", profile },
        },
      ],
    },
    { name: "bob", books: [] },
  ]);

  await db.delete(authors).where(inArray(authors.id, [1, 404]));
  expect(await db.$count(books)).toBe(0);
});

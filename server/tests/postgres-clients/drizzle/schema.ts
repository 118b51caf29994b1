// The schema of the Drizzle tests. `migrations` holds the unedited SQL that `drizzle-kit generate` 0.31 wrote for two
// versions of this schema, without the snapshots, which the migrator does not read.
import { sql } from "drizzle-orm";
import {
  boolean,
  check,
  index,
  integer,
  jsonb,
  numeric,
  pgTable,
  primaryKey,
  serial,
  text,
  timestamp,
  uuid,
  varchar,
} from "drizzle-orm/pg-core";

export const authors = pgTable("authors", {
  id: serial().primaryKey(),
  name: varchar({ length: 50 }).notNull().unique(),
  token: uuid().defaultRandom().notNull(),
  profile: jsonb().default({}).notNull(),
  createdAt: timestamp("created_at").defaultNow().notNull(),
});

export const books = pgTable(
  "books",
  {
    id: integer().primaryKey().generatedAlwaysAsIdentity(),
    authorId: integer("author_id")
      .notNull()
      .references(() => authors.id, { onDelete: "cascade" }),
    title: text().notNull(),
    price: numeric({ precision: 8, scale: 2 }).default("0"),
    publishedAt: timestamp("published_at", { withTimezone: true }),
    inStock: boolean("in_stock").default(true).notNull(),
  },
  (table) => [
    index("books_author").on(table.authorId),
    check("price_not_negative", sql`${table.price} >= 0`),
  ],
);

export const tags = pgTable(
  "tags",
  {
    bookId: integer("book_id")
      .notNull()
      .references(() => books.id),
    tag: text().notNull(),
  },
  (table) => [primaryKey({ columns: [table.bookId, table.tag] })],
);

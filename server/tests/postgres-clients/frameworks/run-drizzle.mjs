// Runs drizzle-kit's generate, migrate, push and pull, and queries the result with Drizzle.
import { execFileSync } from "node:child_process";
import {
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { arrayContains, arrayOverlaps, count, eq, sum } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { migrate } from "drizzle-orm/node-postgres/migrator";

const project = mkdtempSync(join(tmpdir(), "drizzle-"));
process.on("exit", () => rmSync(project, { recursive: true }));
symlinkSync(
  join(import.meta.dirname, "node_modules"),
  join(project, "node_modules"),
);
process.chdir(project);

const schemaSource = (version) => `
import { relations, sql } from "drizzle-orm";
import * as pg from "drizzle-orm/pg-core";

export const role = pg.pgEnum("role", ["user", ${version > 1 ? '"editor",' : ""} "admin"]);
export const users = pg.pgTable("users", {
  id: pg.integer().primaryKey().generatedAlwaysAsIdentity(),
  email: pg.varchar({ length: 64 }).notNull().unique(),
  role: role().notNull().default("user"),
  active: pg.boolean().default(true),
  settings: pg.jsonb().default({}),
  token: pg.uuid().defaultRandom(),
  createdAt: pg.timestamp({ precision: 3, withTimezone: true }).defaultNow(),
  ${version > 1 ? "bio: pg.text().default('')," : ""}
  ${version > 2 ? "age: pg.smallint()," : ""}
});
export const posts = pg.pgTable("posts", {
  id: pg.serial().primaryKey(),
  authorId: pg.integer().notNull().references(() => users.id, { onDelete: "cascade", onUpdate: "cascade" }),
  title: pg.text().notNull(),
  visibility: pg.varchar({ enum: ["public", "private"] }).notNull().default("private"),
  tags: pg.text().array().notNull().default(["new"]),
  price: pg.numeric({ precision: 10, scale: 2 }).default("0"),
  publishedAt: pg.timestamp(),
}, (t) => [
  pg.index("posts_author").on(t.authorId),
  pg.uniqueIndex("posts_title").on(t.title),
  pg.index("posts_newest").on(t.publishedAt.desc()),
  pg.check("posts_price", sql\`\${t.price} >= 0\`),
]);
export const votes = pg.pgTable("votes", {
  postId: pg.integer().notNull().references(() => posts.id),
  userId: pg.integer().notNull(),
}, (t) => [pg.primaryKey({ columns: [t.postId, t.userId] })]);
${
  version > 1
    ? ""
    : `export const drafts = pg.pgTable("unpublished_drafts_of_collaborative_documents", {
  originalAuthorId: pg.integer().references(() => users.id),
});`
}
export const userRelations = relations(users, ({ many }) => ({ posts: many(posts) }));
export const postRelations = relations(posts, ({ one }) => ({
  author: one(users, { fields: [posts.authorId], references: [users.id] }),
}));
`;

/** Runs a command of drizzle-kit, and prints its statements and its outcome. */
function kit(version, command, ...flags) {
  writeFileSync("schema.mjs", schemaSource(version));
  const config = {
    dialect: "postgresql",
    schema: "schema.mjs",
    out: command === "pull" ? "pulled" : "migrations",
    dbCredentials: { url: process.env.DATABASE_URL },
  };
  writeFileSync("drizzle.config.json", JSON.stringify(config));
  const output = execFileSync(
    process.execPath,
    ["node_modules/drizzle-kit/bin.cjs", command, ...flags],
    { encoding: "utf8", env: { ...process.env, FORCE_COLOR: "0" } },
  );
  const outcomes =
    /(ALTER|CREATE|DROP) .*|No changes detected|Changes applied|applied successfully/g;
  console.log(command, [...new Set(output.match(outcomes))]);
}

kit(1, "generate");
kit(1, "migrate");
kit(2, "generate");
const schema = await import(join(project, "schema.mjs"));
const { users, posts } = schema;
const db = drizzle(process.env.DATABASE_URL, { schema });
await migrate(db, { migrationsFolder: "migrations" });
await migrate(db, { migrationsFolder: "migrations" });

// Earlier versions of drizzle-kit generated this form, which projects keep in their migrations.
await db.execute(`DO $$ BEGIN
 ALTER TABLE "votes" ADD CONSTRAINT "votes_postId_posts_id_fk" FOREIGN KEY ("postId") REFERENCES "public"."posts"("id") ON DELETE no action ON UPDATE no action;
EXCEPTION
 WHEN duplicate_object THEN null;
END $$;`);

const show = async (label, query) =>
  console.log(label, JSON.stringify(await query));
await show(
  "insert",
  db
    .insert(users)
    .values([
      { email: "ada@example.com", role: "admin", settings: { theme: "dark" } },
      { email: "bo@example.com" },
      { email: "cy@example.com", role: "editor" },
    ])
    .returning({ id: users.id, role: users.role, settings: users.settings }),
);
await show(
  "transaction",
  db.transaction((tx) =>
    tx
      .insert(posts)
      .values([
        {
          authorId: 1,
          title: "One",
          tags: ["a", 'b "c"'],
          price: "1.50",
          publishedAt: new Date(0),
        },
        { authorId: 1, title: "Two" },
      ])
      .returning(),
  ),
);
await show("contains", db.$count(posts, arrayContains(posts.tags, ["a"])));
await show(
  "overlaps",
  db.$count(posts, arrayOverlaps(posts.tags, ["a", "new"])),
);
await show(
  "nested",
  db.query.users.findMany({
    columns: { email: true, role: true },
    orderBy: users.role,
    with: {
      posts: { columns: { title: true, tags: true }, orderBy: posts.id },
    },
  }),
);
await show(
  "group",
  db
    .select({
      role: users.role,
      posts: count(posts.id),
      price: sum(posts.price),
    })
    .from(users)
    .leftJoin(posts, eq(posts.authorId, users.id))
    .groupBy(users.role)
    .orderBy(users.role),
);
await db.$client.end();

kit(3, "push", "--verbose");
kit(3, "push", "--verbose");
kit(3, "pull");
const pulled = JSON.parse(readFileSync("pulled/meta/0000_snapshot.json"));
const sorted = (objects) =>
  Object.keys(objects)
    .sort()
    .map((name) => objects[name]);
await show("enums", pulled.enums);
await show("sequences", pulled.sequences);
for (const table of sorted(pulled.tables)) {
  for (const part of [
    "columns",
    "foreignKeys",
    "compositePrimaryKeys",
    "uniqueConstraints",
    "indexes",
  ]) {
    for (const object of sorted(table[part])) await show(table.name, object);
  }
  await show(table.name, Object.keys(table.checkConstraints));
}

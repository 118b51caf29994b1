// Runs Prisma's migrations, push, introspection and client.
//
// Prisma's CLI downloads a native schema engine, so this program calls the engine's WebAssembly build instead.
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
import { PrismaPg } from "@prisma/adapter-pg";
import { bindMigrationAwareSqlAdapterFactory } from "@prisma/driver-adapter-utils";
import * as bindings from "@prisma/schema-engine-wasm/schema_engine_bg";
import pg from "pg";

const project = mkdtempSync(join(tmpdir(), "prisma-"));
process.on("exit", () => rmSync(project, { recursive: true }));
symlinkSync(
  join(import.meta.dirname, "node_modules"),
  join(project, "node_modules"),
);
process.chdir(project);

const source = (version) => `
generator client {
  provider = "prisma-client-js"
  output = "client"
}
datasource db {
  provider = "postgresql"
}
enum Role {
  USER
  ADMIN
  ${version > 1 ? "GUEST" : ""}
}
model User {
  id Int @id @default(autoincrement())
  email String @unique @db.VarChar(100)
  role Role @default(USER)
  settings Json @default("{}")
  balance Decimal @default(0)
  createdAt DateTime @default(now())
  posts Post[]
  ${version > 1 ? "name String?\n avatar Bytes?" : "nickname String?"}
  ${version > 2 ? "score Float @default(1.5)" : ""}
}
model Post {
  id String @id @default(uuid()) @db.Uuid
  title String
  tags String[] @default([])
  views BigInt @default(0)
  published Boolean @default(false)
  updatedAt DateTime @updatedAt @db.Timestamptz(3)
  author User @relation(fields: [authorId], references: [id], onDelete: Cascade)
  authorId Int
  categories Category[]
  @@unique([authorId, title])
  @@index([views(sort: Desc)])
}
model Category {
  name String @id
  posts Post[]
}
`;
const schema = (version) => ({
  files: [{ path: "schema.prisma", content: source(version) }],
});
const connection = { connectionString: process.env.DATABASE_URL };

/** Labels the catalog's `"char"` and `name[]` as text. The adapter rejects those types, also from PostgreSQL. */
class CatalogPool extends pg.Pool {
  async query(...args) {
    const result = await super.query(...args);
    for (const field of result.fields) {
      field.dataTypeID =
        { 18: 25, 1003: 1009 }[field.dataTypeID] ?? field.dataTypeID;
    }
    return result;
  }
}
const pool = new CatalogPool({ ...connection, max: 1 });

async function show(label, query) {
  const result = await query.catch((error) => {
    if (!["P2002", "P2003", "P2025"].includes(error.code)) throw error;
    return error.code;
  });
  console.log(
    label,
    JSON.stringify(result, (_, value) =>
      typeof value === "bigint" ? `${value}n` : value,
    ),
  );
}

const { instance } = await WebAssembly.instantiate(
  readFileSync("node_modules/@prisma/schema-engine-wasm/schema_engine_bg.wasm"),
  { "./schema_engine_bg.js": bindings },
);
bindings.__wbg_set_wasm(instance.exports);
instance.exports.__wbindgen_start();
const engine = await bindings.SchemaEngine.new(
  { datamodels: [["schema.prisma", source(1)]] },
  () => {},
  bindMigrationAwareSqlAdapterFactory(new PrismaPg(pool)),
);
const filters = { externalTables: [], externalEnums: [] };
const migrationsList = {
  baseDir: "migrations",
  lockfile: { path: "migration_lock.toml", content: 'provider = "postgresql"' },
  shadowDbInitScript: "",
  migrationDirectories: [],
};
let from = { tag: "empty" };
for (const version of [1, 2]) {
  const to = { tag: "schemaDatamodel", ...schema(version) };
  const { stdout } = await engine.diff({
    from,
    to,
    script: true,
    exitCode: null,
    filters,
  });
  migrationsList.migrationDirectories.push({
    path: `version_${version}`,
    migrationFile: {
      path: "migration.sql",
      content: { tag: "ok", value: stdout },
    },
  });
  await show("deploy", engine.applyMigrations({ migrationsList, filters }));
  from = to;
}
await show("deploy", engine.applyMigrations({ migrationsList, filters }));
await show(
  "push",
  engine.schemaPush({ force: false, schema: schema(3), filters }),
);
await show(
  "push",
  engine.schemaPush({ force: false, schema: schema(3), filters }),
);
const pulled = await engine.introspect({
  schema: schema(3),
  baseDirectoryPath: ".",
  force: true,
  compositeTypeDepth: 0,
  namespaces: null,
});
console.log(pulled.schema.files[0].content, pulled.warnings);
await pool.end();

writeFileSync("schema.prisma", source(3));
// `generate` does not run the schema engine. With a path to one, it does not download it either.
execFileSync(
  process.execPath,
  ["node_modules/prisma/build/index.js", "generate"],
  {
    env: {
      ...process.env,
      CHECKPOINT_DISABLE: "1",
      PRISMA_SCHEMA_ENGINE_BINARY: "/usr/bin/true",
    },
  },
);
const { PrismaClient } = await import(join(project, "client/index.js"));
const prisma = new PrismaClient({
  adapter: new PrismaPg(connection),
  omit: { user: { createdAt: true }, post: { id: true, updatedAt: true } },
  transactionOptions: { maxWait: 60_000, timeout: 60_000 },
});
const { user, post } = prisma;
const [email, select, orderBy] = [
  "ada@example.com",
  { id: true },
  { title: "asc" },
];

await show(
  "create",
  user.create({
    data: {
      email,
      role: "ADMIN",
      balance: "12.345",
      settings: { langs: ["en"], theme: "dark" },
      avatar: Uint8Array.of(0, 255),
      posts: {
        create: [
          {
            title: "One",
            tags: ["a", 'b "c"'],
            categories: {
              connectOrCreate: {
                where: { name: "news" },
                create: { name: "news" },
              },
            },
          },
          { title: "Two", published: true },
        ],
      },
    },
    include: { posts: { orderBy, include: { categories: true } } },
  }),
);
await show(
  "createMany",
  user.createManyAndReturn({
    data: [
      { email: "bo@example.com" },
      { email: "cy@example.com", role: "GUEST" },
    ],
  }),
);
await show(
  "skipDuplicates",
  user.createMany({ data: [{ email }], skipDuplicates: true }),
);
await show(
  "upsert",
  user.upsert({
    where: { email },
    create: { email },
    update: { name: "Ada", balance: { increment: "0.005" } },
  }),
);
await show(
  "updateMany",
  post.updateManyAndReturn({
    where: { title: "One" },
    data: { views: { increment: 2 }, tags: { push: "d" } },
  }),
);
for (const where of [
  { role: { in: ["USER", "ADMIN"] } },
  { email: { contains: "ADA", mode: "insensitive" } },
  { email: { startsWith: "b" }, createdAt: { gt: new Date(0) } },
  { balance: { gt: "1.5" } },
  { settings: { path: ["theme"], equals: "dark" } },
  { settings: { path: ["theme"], string_contains: "ar" } },
  { settings: { path: ["langs"], array_contains: ["en"] } },
  { posts: { some: { categories: { some: { name: "news" } } } } },
  { posts: { every: { published: true } } },
]) {
  await show(
    JSON.stringify(where),
    user.findMany({ where, select, orderBy: { role: "asc" } }),
  );
}
for (const tags of [
  { has: "a" },
  { hasSome: ["d", "x"] },
  { hasEvery: ["a", "x"] },
  { isEmpty: true },
  { equals: [] },
]) {
  await show(JSON.stringify(tags), post.count({ where: { tags } }));
}
await show(
  "cursor",
  user.findMany({
    cursor: { id: 1 },
    skip: 1,
    take: 1,
    orderBy: { email: "asc" },
    select,
  }),
);
await show(
  "_count",
  user.findMany({
    select: { _count: true },
    orderBy: { posts: { _count: "desc" } },
  }),
);
await show(
  "aggregate",
  user.aggregate({
    _sum: { balance: true },
    _avg: { score: true },
    _max: { id: true },
  }),
);
await show(
  "groupBy",
  user.groupBy({ by: "role", _count: true, orderBy: { role: "desc" } }),
);
await show(
  "transaction",
  prisma.$transaction(
    async (tx) => {
      await tx.user.update({ where: { id: 2 }, data: { name: "Bo" } });
      return tx.$queryRaw`SELECT name, role FROM "User" WHERE id = ${2}`;
    },
    { isolationLevel: "Serializable" },
  ),
);
await show("duplicate", user.create({ data: { email } }));
await show("orphan", post.create({ data: { title: "x", authorId: 99 } }));
await show("missing", user.delete({ where: { id: 99 } }));
await show(
  "cascade",
  prisma.$transaction([
    user.delete({ where: { email }, select }),
    post.count(),
  ]),
);
await prisma.$disconnect();

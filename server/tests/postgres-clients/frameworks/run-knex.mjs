// Knex: migrations that change types and keys, and the query builder.
import createKnex from "knex";

const knex = createKnex({ client: "pg", connection: process.env.DATABASE_URL });
const show = (value) => console.log(JSON.stringify(value));
const migrations = {
  "1_create": {
    up: (db) =>
      db.schema
        .createTable("users", (table) => {
          table.increments();
          table.string("email").notNullable().unique();
          table.string("age");
          table.enu("role", ["member", "admin"]).defaultTo("member");
          table.timestamps(true, true);
        })
        .createTable("posts", (table) => {
          table.increments();
          table
            .integer("user_id")
            .references("users.id")
            .onDelete("CASCADE")
            .deferrable("deferred")
            .index();
          table.jsonb("meta");
        }),
    down: (db) => db.schema.dropTable("posts").dropTable("users"),
  },
  "2_change": {
    up: (db) =>
      db.schema
        .alterTable("users", (table) => {
          table.integer("age").notNullable().defaultTo(0).alter();
          table.renameColumn("email", "address");
        })
        .alterTable("posts", (table) => {
          table.dropIndex("user_id");
          table.dropPrimary();
        })
        .alterTable("posts", (table) => table.primary(["user_id", "id"])),
    down: (db) =>
      db.schema.alterTable("users", (table) => table.string("age").alter()),
  },
};
const migrationSource = {
  getMigrations: async () => Object.keys(migrations),
  getMigrationName: (name) => name,
  getMigration: async (name) => migrations[name],
};

show(await knex.migrate.up({ migrationSource }));
const users = [
  { email: "ada@example.com", age: "36" },
  { email: "bob@example.com", age: "7" },
];
show(await knex("users").insert(users, ["id", "role"]));
await knex("posts").insert(
  [1, 1, 2].map((id, n) => ({ user_id: id, meta: { n } })),
);
show(await knex.migrate.latest({ migrationSource }));
show((await knex("users").columnInfo("age")).type);
await knex.transaction(async (transaction) => {
  await transaction("users")
    .insert({ address: "bob@example.com", age: 8 })
    .onConflict("address")
    .merge(["age"]);
  await transaction("users").where("age", ">", 10).increment("age", 1);
});
const counts = knex("users")
  .leftJoin("posts", "users.id", "user_id")
  .groupBy("address", "age")
  .orderBy("age");
show(await counts.select("address", "age").count({ posts: "posts.id" }));
show(
  await knex("posts").whereJsonSupersetOf("meta", { n: 2 }).pluck("user_id"),
);
show([await knex("users").where({ id: 1 }).del(), await knex("posts").count()]);
show(await knex.migrate.rollback({ migrationSource }, true));
show(await knex.schema.hasTable("users"));
await knex.destroy();

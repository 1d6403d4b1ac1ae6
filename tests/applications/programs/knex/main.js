// Usage: main.js requests|reads|migrations
const knex = require("knex")({
  client: "pg",
  connection: process.env.DATABASE_URL,
  searchPath: ["public", "knex"],
  pool: { max: 4 },
  migrations: { directory: `${__dirname}/migrations` },
});

async function reads() {
  console.log(await Promise.all([1, 2, 3, 1, 2, 3].map((id) => knex("items").where({ id }).first())));
  console.log(await knex("items").orderBy("id"));
  console.log((await knex.raw("SHOW search_path")).rows);
}

async function requests() {
  console.log(await knex("items").insert({ name: "new", code: 10 }).returning("id"));
  await knex.transaction(async (outer) => {
    await outer("items").where({ id: 1 }).forUpdate();
    await outer("items").where({ id: 1 }).increment("code", 100);
    await outer
      .transaction((inner) => inner("items").insert({ name: "new", code: 0 }))
      .catch((error) => console.log(error.code));
  });
  await knex("items").insert({ name: "new", code: 11 }).onConflict("name").merge();
  await reads();
}

async function migrations() {
  console.log(await knex.migrate.latest());
  console.log(await knex.migrate.down());
  console.log(await knex.migrate.latest());
  console.log(await knex("orders"));
}

({ requests, reads, migrations })[process.argv[2]]().finally(() => knex.destroy());

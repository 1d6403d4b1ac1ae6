exports.config = { transaction: false };
exports.up = async (knex) => {
  await knex.schema.alterTable("orders", (table) => {
    table.text("note").defaultTo("none");
    table.bigInteger("amount").alter();
  });
  await knex.raw("CREATE INDEX CONCURRENTLY by_note ON orders (note)");
};
exports.down = (knex) => knex.schema.alterTable("orders", (table) => table.dropColumn("note"));

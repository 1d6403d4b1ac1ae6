exports.up = async (knex) => {
  await knex.schema.createTable("orders", (table) => {
    table.increments();
    table.integer("amount");
  });
  await knex("orders").insert({ amount: 5 });
};
exports.down = (knex) => knex.schema.dropTable("orders");

const { DataTypes } = require("sequelize");

exports.up = async ({ context }) => {
  await context.createTable("orders", { amount: DataTypes.INTEGER, state: DataTypes.ENUM("open", "paid") });
  await context.bulkInsert("orders", [{ amount: 5, state: "open" }]);
};

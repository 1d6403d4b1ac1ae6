const { DataTypes } = require("sequelize");

exports.up = async ({ context }) => {
  await context.addColumn("orders", "note", { type: DataTypes.TEXT, defaultValue: "none" });
  await context.changeColumn("orders", "amount", DataTypes.BIGINT);
  await context.addIndex("orders", ["note"], { concurrently: true });
};
exports.down = ({ context }) => context.removeColumn("orders", "note");

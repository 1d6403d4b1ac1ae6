exports.up = (pgm) => {
  pgm.noTransaction();
  pgm.addColumn("orders", { note: { type: "text", default: "none" } });
  pgm.createIndex("orders", "note", { concurrently: true });
};

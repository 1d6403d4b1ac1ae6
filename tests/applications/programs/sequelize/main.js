// Usage: main.js requests|reads|migrations
const { DataTypes, Sequelize } = require("sequelize");

const sequelize = new Sequelize(process.env.DATABASE_URL, { logging: false, timezone: "+05:30", pool: { max: 4 } });
const Item = sequelize.define(
  "item",
  { name: { type: DataTypes.TEXT, unique: true }, code: DataTypes.INTEGER },
  { timestamps: false },
);
const select = (query) => sequelize.query(query, { type: "SELECT" });

async function reads() {
  console.log(await Promise.all([1, 2, 3, 1, 2, 3].map((id) => Item.findByPk(id, { raw: true }))));
  console.log(await select("SELECT id, name, code, created::text FROM items ORDER BY id"));
}

async function requests() {
  await Item.bulkCreate([{ name: "new", code: 10 }]);
  await sequelize.transaction(async (transaction) => {
    const item = await Item.findByPk(1, { lock: true, transaction });
    await item.increment({ code: 100 }, { transaction });
  });
  // findOrCreate creates and drops a temporary function.
  for (const name of ["first", "second", "first"]) {
    const [item, created] = await Item.findOrCreate({ where: { name }, defaults: { code: 20 } });
    console.log(item.id, created);
  }
  await Item.findOrCreate({ where: { code: 0 }, defaults: { name: "new" } }).catch((error) => console.log(error.name));
  await Item.upsert({ name: "new", code: 11 });
  await reads();
}

async function migrations() {
  const { SequelizeStorage, Umzug } = require("umzug");
  const umzug = new Umzug({
    migrations: { glob: `${__dirname}/migrations/*.js` },
    context: sequelize.getQueryInterface(),
    storage: new SequelizeStorage({ sequelize }),
  });
  await umzug.up();
  await umzug.down();
  await umzug.up();
  console.log(await select('SELECT * FROM "SequelizeMeta", orders ORDER BY name'));
}

({ requests, reads, migrations })[process.argv[2]]().finally(() => sequelize.close());

// Usage: main.js pg|postgres|drizzle. See workload.py for the operations and the output.
const { setTimeout } = require("node:timers/promises");

const url = process.env.DATABASE_URL;
let over = false;

// Each returns a function that runs a query, one that runs a transaction, and one that ends the pool.
const drivers = {
  pg() {
    const pool = new (require("pg").Pool)({ connectionString: url });
    // Without these listeners, a connection that ends between two queries ends the process.
    pool.on("error", () => {});
    pool.on("connect", (connection) => connection.on("error", () => {}));
    const on = (target) => async (text, key) => (await target.query(text, [key])).rows;
    async function transaction(work) {
      const connection = await pool.connect();
      try {
        await connection.query("BEGIN");
        await work(on(connection));
        await connection.query("COMMIT");
        connection.release();
      } catch (error) {
        connection.release(error);
        throw error;
      }
    }
    return [on(pool), transaction, () => pool.end()];
  },
  postgres() {
    const sql = require("postgres")(url);
    const on = (target) => (text, key) => target(template(text), key);
    return [on(sql), (work) => sql.begin((inner) => work(on(inner))), () => sql.end({ timeout: 1 })];
  },
  drizzle() {
    const { sql } = require("drizzle-orm");
    const db = require("drizzle-orm/postgres-js").drizzle(url);
    const on = (target) => (text, key) => target.execute(sql(template(text), key));
    return [on(db), (work) => db.transaction((inner) => work(on(inner))), () => db.$client.end({ timeout: 1 })];
  },
};
const [query, transaction, end] = drivers[process.argv[2]]();

// postgres.js does not catch an error of its own first query on a connection.
process.on("unhandledRejection", (error) => console.log([0, 0, "", `${error.code} ${error.message}`].join("\t")));

function template(text) {
  return Object.assign(text.split("$1"), { raw: text.split("$1") });
}

async function operate(client, number, answers) {
  async function ask(run, name) {
    const rows = await run(process.env[name].replaceAll("{client}", client), `${number}`);
    answers.push(rows[0].answer);
  }

  if (number % 3 < 2) return ask(query, number % 3 === 0 ? "READ" : "WRITE");
  await transaction(async (run) => {
    await ask(run, "WRITE");
    await ask(run, "READ");
  });
}

async function work(pause, client) {
  for (let number = 0; !over; number++) {
    const answers = [];
    let problem = "";
    await operate(client, number, answers).catch((wrapper) => {
      const error = wrapper.cause ?? wrapper;
      problem = `${error.code ?? ""} ${error.message}`;
    });
    console.log([client, number, answers.join(" "), problem].join("\t"));
    await setTimeout(Number(pause));
  }
}

process.stdin.on("end", () => (over = true)).resume();
Promise.all(process.env.PAUSES_MS.split(" ").map(work)).then(end);

// node-postgres with its pool. See workload.py for the operations and the output.
const { Pool } = require("pg");
const { setTimeout } = require("node:timers/promises");

const pool = new Pool({ connectionString: process.env.DATABASE_URL });
let over = false;

// Without these listeners, a connection that ends between two queries ends the process.
pool.on("error", () => {});
pool.on("connect", (connection) => connection.on("error", () => {}));

async function operate(client, number, answers) {
  async function ask(target, name) {
    const { rows } = await target.query(process.env[name].replaceAll("{client}", client), [`${number}`]);
    answers.push(rows[0].answer);
  }

  if (number % 3 < 2) return ask(pool, number % 3 === 0 ? "READ" : "WRITE");
  const connection = await pool.connect();
  try {
    await connection.query("BEGIN");
    await ask(connection, "WRITE");
    await ask(connection, "READ");
    await connection.query("COMMIT");
    connection.release();
  } catch (error) {
    connection.release(error);
    throw error;
  }
}

async function work(pause, client) {
  for (let number = 0; !over; number++) {
    const answers = [];
    let problem = "";
    await operate(client, number, answers).catch((error) => (problem = `${error.code ?? ""} ${error.message}`));
    console.log([client, number, answers.join(" "), problem].join("\t"));
    await setTimeout(Number(pause));
  }
}

process.stdin.on("end", () => (over = true)).resume();
Promise.all(process.env.PAUSES_MS.split(" ").map(work)).then(() => pool.end());

// Usage: main.js migrations [OPTION]
const { execFileSync } = require("node:child_process");
const { Client } = require("pg");

const program = `${process.env.NODE_PATH}/.bin/node-pg-migrate`;
const options = ["--migrations-dir", `${__dirname}/migrations`, ...process.argv.slice(3)];
for (const direction of ["up", "down", "up"]) {
  execFileSync(program, [direction, ...options], { stdio: ["ignore", "ignore", "inherit"] });
}

async function report() {
  const client = new Client(process.env.DATABASE_URL);
  await client.connect();
  console.log((await client.query("SELECT id, name FROM pgmigrations ORDER BY id")).rows);
  await client.end();
}

report();

// Usage: main.js migrate|PORT. With a port, it runs a worker and serves HTTP: POST sends a job.
const { appendFileSync } = require("node:fs");
const { createServer } = require("node:http");
const { json } = require("node:stream/consumers");
const PgBoss = require("pg-boss");

const boss = new PgBoss(process.env.DATABASE_URL);
boss.on("error", console.error);

async function migrate() {
  await boss.start();
  await boss.createQueue("record");
  await boss.stop();
}

async function record(jobs) {
  appendFileSync("finished", jobs.map(({ data }) => `${JSON.stringify([data.key, data.text])}\n`).join(""));
}

async function answer(request, response) {
  response.setHeader("Content-Type", "application/json");
  try {
    const sending = request.method === "POST";
    const result = sending ? await boss.send("record", await json(request)) : await boss.getQueueSize("record");
    response.end(JSON.stringify(result));
  } catch (error) {
    response.statusCode = 500;
    response.end(JSON.stringify(error.message));
  }
}

async function serve(port) {
  await boss.start();
  await boss.work("record", { batchSize: 100, pollingIntervalSeconds: 0.5 }, record);
  createServer(answer).listen(port, "127.0.0.1");
}

process.argv[2] === "migrate" ? migrate() : serve(Number(process.argv[2]));

// Usage: main.js requests|migrations|workers
const { EventEmitter, once } = require("node:events");
const { Logger, makeWorkerUtils, run, runMigrations } = require("graphile-worker");

// The default logger writes job durations to standard output.
const logger = new Logger(() => (level, message) => console.error(level, message));
const options = { connectionString: process.env.DATABASE_URL, logger, maxPoolSize: 3 };

async function printRows(query) {
  const utils = await makeWorkerUtils(options);
  console.log((await utils.withPgClient((client) => client.query(query))).rows);
  await utils.release();
}

async function migrations() {
  await runMigrations(options);
  await printRows("SELECT id FROM graphile_worker.migrations ORDER BY id");
}

async function requests() {
  const utils = await makeWorkerUtils(options);
  await utils.migrate();
  for (const number of [1, 2, 3]) {
    await utils.addJob("count", { number }, { jobKey: `key ${number % 2}` });
  }
  await utils.release();
  await printRows("SELECT id, task_identifier, key, revision FROM graphile_worker.jobs ORDER BY id");
}

async function workers() {
  const events = new EventEmitter();
  const listening = once(events, "pool:listen:success");
  // The worker logs this error, and would try again without end.
  events.on("pool:listen:error", () => setImmediate(() => process.exit(1)));
  // With this interval, only a notification starts a job.
  const pollInterval = 3_600_000;
  const taskList = { count: (payload) => console.log(payload) };
  const runner = await run({ ...options, events, pollInterval, taskList });
  await listening;
  for (const number of [1, 2, 3]) {
    const completed = once(events, "job:complete");
    await runner.addJob("count", { number });
    await completed;
  }
  await runner.stop();
}

({ requests, migrations, workers })[process.argv[2]]();

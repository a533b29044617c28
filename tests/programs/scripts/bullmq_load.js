// The BullMQ side of the benchmarks. `add COUNT` adds jobs. `work WORKERS` runs workers until
// SIGTERM, and appends the id and time of each completed job to the file $LEDGER.
// `turns WORKERS COUNT` adds jobs to a paused queue for one line of input, and has them completed
// for the next. It prints COUNT after each.

const fs = require("node:fs");
const readline = require("node:readline");
const { Queue, Worker } = require("bullmq");

const connection = { url: process.env.REDIS_URL, maxRetriesPerRequest: null };
const BULK = 100;

async function add(count) {
  const queue = new Queue("load", { connection });
  for (let added = 0; added < count; added += BULK) {
    const length = Math.min(BULK, count - added);
    await queue.addBulk(Array.from({ length }, (_, at) => ({ name: "square", data: added + at })));
  }
  await queue.close();
}

function work(count) {
  const ledger = fs.openSync(process.env.LEDGER, "a");
  const workers = Array.from({ length: count }, () =>
    new Worker("load", async (job) => job.data ** 2, { connection })
      .on("completed", (job) => fs.writeSync(ledger, `${job.id} ${performance.now() / 1000}\n`))
      .on("error", (error) => console.error(error)),
  );
  process.on("SIGTERM", async () => {
    await Promise.all(workers.map((worker) => worker.close()));
    process.exit();
  });
}

async function turns(workers, count) {
  const queue = new Queue("load", { connection });
  let left = 0;
  for (let worker = 0; worker < workers; worker++) {
    new Worker("load", async (job) => job.data ** 2, { connection })
      .on("completed", () => --left || console.log(count))
      .on("error", (error) => console.error(error));
  }
  for await (const _ of readline.createInterface({ input: process.stdin })) {
    if (left) {
      await queue.resume();
    } else {
      await queue.pause();
      await add((left = count));
      console.log(count);
    }
  }
  process.exit();
}

({ add, work, turns })[process.argv[2]](...process.argv.slice(3).map(Number));

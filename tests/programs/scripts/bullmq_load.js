// The BullMQ side of bench/job_queues.py. `add COUNT` adds jobs. `work WORKERS` runs workers until
// SIGTERM, and appends the id and time of each completed job to the file $LEDGER.

const fs = require("node:fs");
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

({ add, work })[process.argv[2]](Number(process.argv[3]));

// Adds 20 BullMQ jobs a second and works them off, until stdin ends. Then prints the account.

const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const connection = { url: process.argv[2], maxRetriesPerRequest: null };
const runs = new Map();
const queue = new Queue("soak", { connection }).on("error", () => {});
const work = async (job) => void runs.set(job.data, (runs.get(job.data) ?? 0) + 1);
new Worker("soak", work, { connection, concurrency: 4 }).on("error", () => {});

async function main() {
  let added = 0;
  process.stdin.resume();
  while (!process.stdin.readableEnded) {
    // The ID makes a retry harmless.
    const options = { jobId: `job-${added}`, removeOnComplete: 1000 };
    await queue.add("count", added + 1, options).then(() => added++, () => {});
    await sleep(50);
  }
  for (let waited = 0; runs.size < added && waited < 120; waited++) await sleep(1000);
  const lost = Array.from({ length: added }, (_, at) => at + 1).filter((n) => !runs.has(n)).length;
  const repeated = [...runs.values()].filter((count) => count > 1).length;
  console.log(JSON.stringify({ added, lost, repeated }));
  process.exit();
}

main();

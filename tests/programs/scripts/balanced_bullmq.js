// `balanced_bullmq.js ROLE` prints the number of each job or message that it has sent or received.

const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");

const url = process.env.REDIS_URL;
const connection = { url, maxRetriesPerRequest: null };
const logged = (emitter) => emitter.on("error", (error) => console.error(String(error)));

async function repeat(send) {
  for (let number = 1; number <= 10000; number++) {
    await send(number).then(() => console.log(number), console.error);
    await sleep(100);
  }
}

const roles = {
  add() {
    const queue = logged(new Queue("numbers", { connection }));
    repeat((number) => queue.add("number", number));
  },
  work: () => logged(new Worker("numbers", async (job) => console.log(job.data), { connection })),
  publish() {
    const client = logged(new Redis(url));
    repeat((number) => client.publish("numbers", number));
  },
  subscribe: () => logged(new Redis(url)).on("message", (_, text) => console.log(text)).subscribe("numbers"),
};
roles[process.argv[2]]();

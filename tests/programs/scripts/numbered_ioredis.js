// Counts with reads and writes that share one connection, and prints each count.

const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

const client = new Redis(process.env.REDIS_URL);
client.on("error", console.error).on("reconnecting", () => console.error("Error: reconnecting"));

(async () => {
  for (let number = 1; number <= 100000; number++) {
    const [before, after] = await Promise.all([client.get("count"), client.incr("count")]);
    if (Number(before) !== after - 1) console.error(`Error: read ${before} before ${after}`);
    console.log(after);
    await sleep(5);
  }
})();

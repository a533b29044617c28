// `numbered_listeners.js ROLE` prints the number of each step that has needed Pub/Sub messages.

const { setTimeout: sleep } = require("node:timers/promises");
const { createAdapter } = require("@socket.io/redis-adapter");
const Queue = require("bull");
const Redis = require("ioredis");
const { Server } = require("socket.io");

const url = process.env.REDIS_URL;
const logged = (emitter) => emitter.on("error", (error) => console.error(String(error)));

async function repeat(step) {
  for (let number = 1; ; number++) {
    console.log(await step(number));
    await sleep(20);
  }
}

function server() {
  const subscriber = logged(new Redis(url)).on("close", () => console.error("Error: disconnected"));
  return new Server({ adapter: createAdapter(logged(new Redis(url)), subscriber, { requestsTimeout: 30000 }) });
}

const roles = {
  add() {
    const queue = logged(new Queue("numbers", url));
    queue.eclient.on("close", () => console.error("Error: disconnected"));
    repeat(async (number) => (await queue.add({ number })).finished());
  },
  work() {
    logged(new Queue("numbers", url)).process(async ({ data }) => {
      console.log(data.number);
      return data.number;
    });
  },
  // The adapter awaits as many answers as PUBSUB NUMSUB has counted other servers.
  async ask() {
    const io = server();
    while ((await io.sockets.adapter.serverCount()) < 2) await sleep(20);
    repeat(async (number) => (await io.serverSideEmitWithAck("number", number))[0] ?? 0);
  },
  answer() {
    server().on("number", (number, acknowledge) => {
      console.log(number);
      acknowledge(number);
    });
  },
};
roles[process.argv[2]]();

// Increments a counter through Sentinel and prints it. Commands have no timeout, so only
// +switch-master gets this client away from a frozen node.
const Redis = require("ioredis");
const { setTimeout: sleep } = require("timers/promises");

const client = new Redis({
  name: "mymaster",
  sentinels: process.env.SENTINEL_PORTS.split(" ").map((port) => ({ host: "127.0.0.1", port: +port })),
  password: process.env.PASSWORD,
  sentinelPassword: process.env.SENTINEL_PASSWORD,
  sentinelCommandTimeout: 1000 * process.env.TIMEOUT,
  failoverDetector: true,
  disconnectTimeout: 100,
});
client.on("error", (error) => console.error(error.message));

(async () => {
  for (;;) {
    await client.incr("ioredis").then((count) => console.log(`${count}`), console.error);
    await sleep(100);
  }
})();

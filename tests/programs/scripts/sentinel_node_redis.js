// With "publish", increments a counter through Sentinel, and prints and publishes it.
// With "subscribe", prints what is published.
const { createSentinel } = require("redis");
const { setTimeout: sleep } = require("timers/promises");

const timeout = 1000 * process.env.TIMEOUT;
const client = createSentinel({
  name: "mymaster",
  sentinelRootNodes: process.env.SENTINEL_PORTS.split(" ").map((port) => ({ host: "127.0.0.1", port: +port })),
  nodeClientOptions: { password: process.env.PASSWORD },
  // Without these, the client waits forever for the events of a frozen sentinel.
  sentinelClientOptions: { pingInterval: timeout, socket: { socketTimeout: 2 * timeout } },
});
client.on("error", (error) => console.error(`${error}`));

(async () => {
  await client.connect();
  if (process.argv[2] === "subscribe") {
    return client.subscribe("node-redis", (message) => console.log(message));
  }
  for (;;) {
    try {
      const count = `${await client.incr("node-redis")}`;
      console.log(count);
      await client.publish("node-redis", count);
    } catch (error) {
      console.error(error.message);
    }
    await sleep(100);
  }
})();

// With "publish", increments a counter through Sentinel, and prints and publishes it.
// With "subscribe", prints what is published.
const { createSentinel } = require("redis");
const { setTimeout: sleep } = require("timers/promises");

const timeout = 1000 * process.env.TIMEOUT;
const client = createSentinel({
  name: "mymaster",
  sentinelRootNodes: process.env.SENTINEL_PORTS.split(" ").map((port) => ({ host: "127.0.0.1", port: +port })),
  // The client ignores events while it connects to a master, so it has to give up on a dead one.
  nodeClientOptions: { password: process.env.PASSWORD, socket: { reconnectStrategy: (retries) => retries < 10 && 200 } },
  // Without these, the client waits forever for the events of a frozen sentinel.
  sentinelClientOptions: { pingInterval: timeout, socket: { socketTimeout: 2 * timeout } },
});
client.on("error", (error) => console.error(`${error}`));

(async () => {
  await client.connect();
  if (process.argv[2] === "subscribe") {
    const print = (message) => console.log(message);
    const subscribe = () => client.subscribe("node-redis", print).catch(console.error);
    // Giving up on a master drops the subscriptions.
    client.on("topology-change", (event) => event.type === "MASTER_CHANGE" && subscribe());
    return subscribe();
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

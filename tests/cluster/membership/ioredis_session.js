// Writes and reads COUNT keys through ioredis' cluster client, which starts at PORT; prints what it
// saw of the cluster as JSON. Arguments: PORT COUNT.
const Redis = require("ioredis");

const [port, count] = process.argv.slice(2).map(Number);
const cluster = new Redis.Cluster([{ host: "127.0.0.1", port }], {
  clusterRetryStrategy: (times) => (times < 20 ? 100 : null),
});

async function session() {
  const keys = Array.from({ length: count }, (_, number) => `ioredis:${number}`);
  const written = await Promise.all(keys.map((key) => cluster.set(key, key)));
  const read = await Promise.all(keys.map((key) => cluster.get(key)));
  const primaries = cluster.nodes("master").map((node) => node.options.port);
  return {
    written: written.filter((reply) => reply === "OK").length,
    read: read.filter((value, number) => value === keys[number]).length,
    primaries: primaries.sort(),
  };
}

session()
  .then((seen) => console.log(JSON.stringify(seen)))
  .catch((error) => {
    console.error(error);
    process.exitCode = 1;
  })
  .finally(() => cluster.disconnect());

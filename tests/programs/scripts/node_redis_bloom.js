// Uses every command of Bloom filters in both protocols, and prints a line for each protocol.
const assert = require("assert/strict");
const { createClient, RESP_TYPES } = require("redis");

(async () => {
  for (const RESP of [2, 3]) {
    const client = await createClient({ url: process.env.REDIS_URL, RESP }).connect();
    const [bf, key, copy] = [client.bf, `seen:${RESP}`, `seen:copy:${RESP}`];
    assert.equal(await bf.reserve(key, 0.01, 100, { EXPANSION: 4 }), "OK");
    await assert.rejects(bf.reserve(key, 0.01, 100), { message: "ERR item exists" });
    assert.equal(await bf.add(key, "ada"), true);
    assert.deepEqual(await bf.mAdd(key, ["ada", "bob"]), [false, true]);
    assert.deepEqual(await bf.insert(key, ["cy"], { NOCREATE: true }), [true]);
    const binary = client.withTypeMapping({ [RESP_TYPES.BLOB_STRING]: Buffer });
    for (let part = { iterator: 0 }; (part = await binary.bf.scanDump(key, part.iterator)).iterator; ) {
      await bf.loadChunk(copy, part.iterator, part.chunk);
    }
    assert.equal(await bf.exists(copy, "bob"), true);
    assert.deepEqual(await bf.mExists(copy, ["cy", "dan"]), [true, false]);
    const info = await bf.info(copy);
    console.log(`${await bf.card(copy)} of ${info.Capacity}, expansion ${info["Expansion rate"]}`);
    await client.del([key, copy]);
    await client.close();
  }
})();

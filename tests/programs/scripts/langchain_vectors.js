// LangChain.js stores three texts. For each line of input, it prints those nearest to a question.
const readline = require("node:readline");
const { RedisVectorStore } = require("@langchain/redis");
const { createClient } = require("redis");

const TOPICS = ["whale", "ship", "garden"];
const vectorOf = (text) => TOPICS.map((topic) => Number(text.includes(topic)));
const embeddings = {
  embedQuery: async (text) => vectorOf(text),
  embedDocuments: async (texts) => texts.map(vectorOf),
};

async function main() {
  const redisClient = await createClient({ url: process.env.REDIS_URL }).connect();
  const store = new RedisVectorStore(embeddings, { redisClient, indexName: "texts" });
  // One at a time, since each key is numbered by the count of documents in FT.INFO.
  for (const pageContent of ["a garden", "a whale", "a whale and a ship"]) {
    await store.addDocuments([{ pageContent, metadata: {} }]);
  }
  for await (const _ of readline.createInterface({ input: process.stdin })) {
    const found = await store.similaritySearch("which whale?", 2);
    console.log(found.map((each) => each.pageContent).join(", "));
  }
}

main();

// Redis OM stores books as hashes and as JSON. For each line of input, it searches both.
const readline = require("node:readline");
const { createClient } = require("redis");
const { Repository, Schema } = require("redis-om");

const FIELDS = {
  title: { type: "text" },
  year: { type: "number", sortable: true },
  lent: { type: "boolean" },
};
const BOOKS = [
  { title: "Ships and whales", year: 1990, lent: false },
  { title: "The whale ship", year: 1980, lent: false },
  { title: "A whale on a ship", year: 1970, lent: true },
  { title: "Gardens", year: 1960, lent: false },
];

async function main() {
  const client = await createClient({ url: process.env.REDIS_URL }).connect();
  const shelves = ["HASH", "JSON"].map(
    (dataStructure) => new Repository(new Schema(dataStructure, FIELDS, { dataStructure }), client),
  );
  for (const shelf of shelves) {
    await shelf.createIndex();
    await Promise.all(BOOKS.map((book) => shelf.save(book)));
  }
  for await (const _ of readline.createInterface({ input: process.stdin })) {
    for (const shelf of shelves) {
      const search = shelf.search().where("title").matches("whale ship").and("lent").is.false();
      const found = await search.sortAscending("year").return.all();
      console.log(found.map((book) => book.year).join(", "));
    }
  }
}

main();

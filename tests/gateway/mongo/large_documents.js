// Stores and reads large documents with the Node.js driver. The first argument is the URI.
const assert = require('node:assert');
const { MongoClient } = require('mongodb');

const KIB = 1024;

async function check(posts, size) {
  const text = (letter) => letter.repeat(size);
  const expect = async (_id, letter) => assert.ok((await posts.findOne({ _id })).text === text(letter), `${_id}`);
  await posts.insertOne({ _id: 1, text: text('a') });
  await expect(1, 'a');
  await posts.insertMany([{ text: text('b'), _id: 2 }, { _id: 3, text: text('c') }]);
  await expect(2, 'b');
  await expect(3, 'c');
  await posts.replaceOne({ _id: 1 }, { text: text('d') });
  await expect(1, 'd');
  await posts.updateOne({ _id: 2 }, { $set: { text: text('e') } });
  await expect(2, 'e');
  const before = await posts.findOneAndReplace({ _id: 3 }, { text: text('f') });
  assert.ok(before.text === text('c'));
  await expect(3, 'f');
  assert.equal((await posts.deleteMany({})).deletedCount, 3);
}

async function main() {
  const client = new MongoClient(process.argv[2]);
  try {
    for (const size of [4 * KIB, 100 * KIB, KIB * KIB, 15 * KIB * KIB]) {
      await check(client.db('blog').collection('posts'), size);
      console.log(size / KIB);
    }
  } finally {
    await client.close();
  }
}

main();

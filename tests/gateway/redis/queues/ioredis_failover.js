// Increments 20 counters until stdin ends, and prints a line for each increment that was served. One that fails is repeated.
// Arguments: "sentinel" or "cluster", and the ports.
const Redis = require("ioredis");

const [mode, ...ports] = process.argv.slice(2);
const addresses = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const client = mode === "sentinel" ? new Redis({ sentinels: addresses, name: "mymaster" }) : new Redis.Cluster(addresses);
client.on("error", () => {});
process.stdin.on("end", () => process.exit(0)).resume();

(async () => {
  for (let number = 0; ; ) {
    try {
      await client.incr(`counter:${number % 20}`);
      console.log("served");
      number++;
    } catch (error) {
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
  }
})();

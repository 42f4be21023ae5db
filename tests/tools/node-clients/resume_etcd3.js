// A watch of etcd3 whose connection stalls and breaks: resume_etcd3.js URL...
//
// This client resumes from the revision in the header of the last response, and not from the last
// event as the Go client does.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const net = require("node:net");
const { Etcd3 } = require("etcd3");

const PUTS = 100;
const VALUE = "v".repeat(100_000);
const BYTES_BETWEEN_BREAKS = 3_000_000;

// Passes connections to the member, and breaks each one after some of the events.
async function unreliableProxy(url) {
  const { hostname, port } = new URL(url);
  const responses = [];
  const server = net.createServer((client) => {
    const member = net.connect(Number(port), hostname);
    let bytes = 0;
    client.pipe(member);
    member.on("data", (data) => {
      bytes += data.length;
      if (bytes < BYTES_BETWEEN_BREAKS) {
        client.write(data);
      } else {
        member.destroy();
        client.end();
      }
    });
    for (const socket of [client, member]) {
      socket.on("error", () => {});
    }
    responses.push(member);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { url: `http://127.0.0.1:${server.address().port}`, responses };
}

async function resume(url) {
  const proxy = await unreliableProxy(url);
  const writer = new Etcd3({ hosts: url });
  const reader = new Etcd3({ hosts: proxy.url });
  const watcher = await reader.watch().prefix(url).create();
  const received = [];
  const last = new Promise((resolve) => {
    watcher.on("put", (pair) => {
      received.push(pair.mod_revision);
      if (pair.value.length === 0) {
        resolve();
      }
    });
  });

  const written = [];
  proxy.responses.forEach((socket) => socket.pause());
  for (let put = 0; put < PUTS; put++) {
    written.push((await writer.put(`${url}/${put}`).value(VALUE)).header.revision);
  }
  const reconnected = once(watcher, "connected");
  proxy.responses.forEach((socket) => socket.resume());
  await reconnected;
  written.push((await writer.put(`${url}/last`).value("")).header.revision);
  await last;
  assert.deepEqual(received, written);
  writer.close();
  reader.close();
}

async function main() {
  for (const url of process.argv.slice(2)) {
    await resume(url);
  }
  process.exit(0);
}

// Node exits when nothing is pending, also if a promise was never settled.
process.exitCode = 1;
main();

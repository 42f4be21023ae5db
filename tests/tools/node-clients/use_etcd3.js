// A put, a get, a watch and keep-alives with etcd3, which uses grpc-js: use_etcd3.js URL...
//
// With TLS, CA_FILE names the certificate of the authority.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { readFileSync } = require("node:fs");
const { Etcd3 } = require("etcd3");

const KEEP_ALIVES = 200;

async function use(url) {
  const authority = process.env.CA_FILE;
  const credentials = authority && { rootCertificate: readFileSync(authority) };
  // TLS in Node does not accept an IP address as the name of a server.
  const grpcOptions = { "grpc.ssl_target_name_override": "localhost" };
  const client = new Etcd3({ hosts: url, credentials, grpcOptions });

  const watcher = await client.watch().key("node").create();
  const event = once(watcher, "put");
  // The value is larger than a frame and than the first window.
  const value = url.repeat(10000);
  await client.put("node").value(value);
  assert.equal(await client.get("node").string(), value);
  assert.equal((await event)[0].value.toString(), value);
  await watcher.cancel();

  const lease = client.lease(600, { autoKeepAlive: false });
  await lease.grant();
  for (let call = 0; call < KEEP_ALIVES; call++) {
    assert.equal((await lease.keepaliveOnce()).TTL, "600");
  }
  await assert.rejects(client.put("").value("v").exec(), /key is not provided/);
  client.close();
}

async function main() {
  for (const url of process.argv.slice(2)) {
    await use(url);
  }
  process.exit(0);
}

// Node exits when nothing is pending, also if a promise was never settled.
process.exitCode = 1;
main();

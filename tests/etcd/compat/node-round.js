// A round of calls by the npm package etcd3, which no one here wrote: `node node-round.js HOST:PORT`.
//
// NODE_PATH names the folder of the package, COMPAT_TLS one with certificates. It ends with a message and exit code 1 at
// the first answer that is not etcd's.
"use strict";

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { readFileSync } = require("node:fs");
const { Etcd3, EtcdLockFailedError } = require("etcd3");

const ROUND_MILLIS_MAX = 60_000;

function connect(address) {
  const folder = process.env.COMPAT_TLS;
  if (!folder) return new Etcd3({ hosts: `http://${address}` });
  const read = (name) => readFileSync(`${folder}/${name}`);
  const credentials = {
    rootCertificate: read("ca.pem"),
    certChain: read("client.pem"),
    privateKey: read("client-key.pem"),
  };
  return new Etcd3({ hosts: `https://${address}`, credentials });
}

async function putsAndGets(client) {
  await client.put("js/a").value("1");
  assert.equal(await client.get("js/a").string(), "1");
  const binary = Buffer.from([0, 255, 10]);
  await client.put("js/a").value(binary);
  assert.deepEqual(await client.get("js/a").buffer(), binary);
  assert.equal(await client.get("js/none").string(), null);
}

async function ranges(client) {
  for (let number = 0; number < 10; number += 1) await client.put(`js/r/${number}`).value(9 - number);
  const all = await client.getAll().prefix("js/r/").strings();
  assert.equal(Object.keys(all).length, 10);
  assert.equal(all["js/r/3"], "6");
  const sorted = await client.getAll().prefix("js/r/").sort("Value", "Ascend").limit(2).keys();
  assert.deepEqual(sorted, ["js/r/9", "js/r/8"]);
  assert.equal(await client.getAll().prefix("js/r/").count(), 10);
  const deleted = await client.delete().prefix("js/r/");
  assert.equal(deleted.deleted, "10");
}

async function transactions(client) {
  await client.put("js/t").value("old");
  const swap = (expected) =>
    client
      .if("js/t", "Value", "==", expected)
      .then(client.put("js/t").value("new"))
      .else(client.get("js/t"))
      .commit();
  assert.equal((await swap("old")).succeeded, true);
  const refused = await swap("old");
  assert.equal(refused.succeeded, false);
  assert.equal(refused.responses[0].response_range.kvs[0].value.toString(), "new");
}

async function watches(client) {
  const watcher = await client.watch().prefix("js/w/").create();
  const put = once(watcher, "put");
  await client.put("js/w/a").value("1");
  const [event] = await put;
  assert.equal(event.value.toString(), "1");
  const gone = once(watcher, "delete");
  await client.delete().key("js/w/a");
  assert.equal((await gone)[0].key.toString(), "js/w/a");
  await watcher.cancel();
}

async function leases(client) {
  const lease = client.lease(60);
  await lease.put("js/l").value("1");
  await lease.keepaliveOnce();
  await lease.revoke();
  assert.equal(await client.get("js/l").string(), null);
}

async function locks(client) {
  const held = await client.lock("js/lock").ttl(60).acquire();
  await assert.rejects(client.lock("js/lock").ttl(60).acquire(), EtcdLockFailedError);
  await held.release();
  const value = await client.lock("js/lock").do(async () => "done");
  assert.equal(value, "done");
}

async function elections(client) {
  const election = client.election("js/election", 60);
  const campaign = election.campaign("me");
  await once(campaign, "elected");
  assert.equal(await election.leader(), "me");
  await campaign.resign();
  assert.equal(await election.leader(), undefined);
}

async function main() {
  const address = process.argv[2];
  assert.ok(address, "usage: node-round.js HOST:PORT");
  const late = setTimeout(() => {
    console.error(`no end after ${ROUND_MILLIS_MAX} ms`);
    process.exit(1);
  }, ROUND_MILLIS_MAX);
  const client = connect(address);
  for (const step of [putsAndGets, ranges, transactions, watches, leases, locks, elections]) {
    try {
      await step(client);
    } catch (error) {
      console.error(`${step.name}: ${error.stack}`);
      process.exit(1);
    }
  }
  client.close();
  clearTimeout(late);
  console.log(`npm etcd3 on ${address}: passed`);
}

main();

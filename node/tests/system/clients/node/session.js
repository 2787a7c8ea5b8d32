// The session of ../expected.txt with @grpc/grpc-js, which uses Node's own HTTP/2.
//
// Arguments: the directory of the .proto files, and the address.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

const CALLS = 3000;
const GZIP = { "grpc.default_compression_algorithm": 2 };

const [folder, address] = process.argv.slice(2);
const files = ["kv", "lease", "watch"].map((name) => `etcdserverpb/${name}.proto`);
const definition = loader.loadSync(files, { includeDirs: [folder], longs: String, defaults: true });
const { etcdserverpb } = grpc.loadPackageDefinition(definition);

function connect(service, options = {}) {
  return new etcdserverpb[service](address, grpc.credentials.createInsecure(), options);
}

// Makes a unary call.
function ask(client, method, request) {
  return new Promise((resolve, reject) => {
    client[method](request, (error, answer) => (error ? reject(error) : resolve(answer)));
  });
}

async function found(kv, request) {
  return (await ask(kv, "Range", request)).kvs;
}

async function values(kv) {
  const put = await ask(kv, "Put", { key: Buffer.from("greeting"), value: Buffer.from("hello") });
  console.log(`put: revision ${put.header.revision}`);
  const [one] = await found(kv, { key: Buffer.from("greeting") });
  console.log(`get: ${one.value}, version ${one.version}, revision ${one.modRevision}`);

  const large = Buffer.from(Uint8Array.from({ length: 1_000_000 }, (_, i) => i % 251));
  await ask(kv, "Put", { key: Buffer.from("large"), value: large });
  const [{ value }] = await found(kv, { key: Buffer.from("large") });
  assert(value.equals(large), "another value came back");
  console.log(`large value: ${value.length} bytes came back`);
}

async function transaction(kv) {
  const key = Buffer.from("greeting");
  const answer = await ask(kv, "Txn", {
    compare: [{ key, target: "VALUE", result: "EQUAL", value: Buffer.from("hello") }],
    success: [{ requestRange: { key } }, { requestPut: { key, value: Buffer.from("goodbye") } }],
  });
  assert(answer.succeeded);
  const was = answer.responses[0].responseRange.kvs[0].value;
  const { revision } = answer.header;
  console.log(`transaction: succeeded at revision ${revision}, greeting was ${was}`);
}

async function callsAtOnce(kv) {
  const names = Array.from({ length: CALLS }, (_, i) => `many/${String(i).padStart(4, "0")}`);
  const value = Buffer.alloc(1000, "v");
  const calls = names.map((name) => ask(kv, "Put", { key: Buffer.from(name), value }));
  const seen = new Set((await Promise.all(calls)).map((answer) => answer.header.revision));
  const [first, last] = [Math.min(...seen), Math.max(...seen)];
  console.log(`calls at once: ${seen.size} puts, revisions ${first} to ${last}`);

  const kvs = await found(kv, { key: Buffer.from("many/"), rangeEnd: Buffer.from("many0") });
  assert.deepEqual(kvs.map((one) => one.key.toString()), names);
  const size = kvs.reduce((sum, one) => sum + one.value.length, 0);
  console.log(`range: ${kvs.length} keys in order, ${size} bytes`);
}

// Waits for the next response of a stream.
async function next(answers) {
  const { value, done } = await answers.next();
  assert(!done, "the stream has ended");
  return value;
}

// Creates a watcher, and waits for the confirmation.
async function watch(stream, answers, key, end = "") {
  stream.write({ createRequest: { key: Buffer.from(key), rangeEnd: Buffer.from(end) } });
  const answer = await next(answers);
  assert(answer.created);
  return answer.watchId;
}

// Waits for the given number of events of one watcher, and describes them.
async function events(answers, id, count) {
  const names = [];
  while (names.length < count) {
    const answer = await next(answers);
    assert.equal(answer.watchId, id);
    for (const { type, kv } of answer.events) {
      const key = kv.key.toString().replace("watched/", "");
      names.push(type === 0 ? `put ${key} ${kv.value}` : `delete ${key}`);
    }
  }
  return names.join(", ");
}

async function watches(kv) {
  const client = connect("Watch");
  const stream = client.Watch();
  const answers = stream[Symbol.asyncIterator]();
  const all = await watch(stream, answers, "watched/", "watched0");
  // The watch stays open during these calls.
  await callsAtOnce(kv);
  await ask(kv, "Put", { key: Buffer.from("watched/a"), value: Buffer.from("1") });
  await ask(kv, "Put", { key: Buffer.from("watched/b"), value: Buffer.from("2") });
  await ask(kv, "DeleteRange", { key: Buffer.from("watched/a") });
  console.log(`watch: ${await events(answers, all, 3)}`);

  const other = await watch(stream, answers, "watched/c");
  stream.write({ cancelRequest: { watchId: all } });
  const answer = await next(answers);
  assert(answer.canceled && answer.watchId === all);
  await ask(kv, "Put", { key: Buffer.from("watched/c"), value: Buffer.from("3") });
  console.log(`cancelled watch: ended; another one saw ${await events(answers, other, 1)}`);
  const end = once(stream, "error");
  stream.cancel();
  assert.equal((await end)[0].code, grpc.status.CANCELLED);
  client.close();
}

async function lease(kv) {
  const client = connect("Lease");
  const { ID, TTL } = await ask(client, "LeaseGrant", { TTL: 9 });
  const value = Buffer.from("for a while");
  await ask(kv, "Put", { key: Buffer.from("leased"), value, lease: ID });
  const stream = client.LeaseKeepAlive();
  const answers = stream[Symbol.asyncIterator]();
  stream.write({ ID });
  const first = await next(answers);
  stream.write({ ID });
  const second = await next(answers);
  stream.end();
  await ask(client, "LeaseRevoke", { ID });
  const left = (await found(kv, { key: Buffer.from("leased") })).length;
  const kept = `kept alive with ${first.TTL} and ${second.TTL}`;
  console.log(`lease: ${TTL} seconds, ${kept}, revoked, ${left} keys left`);
  client.close();
}

async function failures(kv) {
  const leases = connect("Lease");
  const future = ask(kv, "Range", { key: Buffer.from("greeting"), revision: 1_000_000 });
  const missing = ask(leases, "LeaseRevoke", { ID: 12345 });
  // Either call may fail first, and Node exits on a rejection that is not awaited yet.
  for (const { reason: error } of await Promise.allSettled([future, missing])) {
    assert(error, "the call has not failed");
    console.log(`error: ${error.code} ${error.details}`);
  }
  leases.close();

  const watches = connect("Watch");
  const [error] = await once(watches.Watch({ deadline: Date.now() + 300 }), "error");
  console.log(`deadline: ${error.code}`);
  watches.close();
}

async function compressed(kv) {
  const packing = connect("KV", GZIP);
  const value = Buffer.alloc(100_000, "again ");
  await ask(packing, "Put", { key: Buffer.from("packed"), value });
  packing.close();
  const [one] = await found(kv, { key: Buffer.from("packed") });
  assert(one.value.equals(value), "another value came back");
  console.log(`compressed: ${one.value.length} bytes came back`);
}

async function main() {
  const kv = connect("KV");
  for (const step of [values, transaction, watches, lease, failures, compressed]) {
    await step(kv);
  }
  kv.close();
  console.log("closed");
}

main();

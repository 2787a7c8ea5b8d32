// The session of ../expected-secure.txt with etcd3.
//
// Arguments: the address, and the CA file for the server's certificate.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { noop } = require("cockatiel");
const { Etcd3, EtcdInvalidAuthTokenError } = require("etcd3");

const [address, authority] = process.argv.slice(2);

function connect(password) {
  return new Etcd3({
    hosts: `https://${address}`,
    credentials: { rootCertificate: readFileSync(authority) },
    auth: { username: "ada", password },
    // By default, etcd3 backs off while a server is down. If the token expires meanwhile, the call
    // that logs in again waits for itself, and the client hangs.
    faultHandling: { host: () => noop },
  });
}

// The server's error message, which etcd3 puts after the name of the status code.
async function failure(call) {
  const error = await call.then(() => assert.fail("the call has not failed"), (error) => error);
  return error.message.replace(/^\d+ [A-Z_]+: /, "");
}

async function putOnceItIsBack(client) {
  for (;;) {
    try {
      return await client.put("a/2").value("two");
    } catch (error) {
      console.error(`the server is not back: ${error}`);
      await sleep(50);
    }
  }
}

// The next put that a watch sees.
async function nextPut(watcher) {
  try {
    return (await once(watcher, "put"))[0];
  } catch (error) {
    // A watch resumes with its original token. If that expired while the server was down, the watch
    // fails, and only a new client can start another one.
    if (!(error instanceof EtcdInvalidAuthTokenError)) throw error;
    const revision = watcher.lastRevision();
    return nextPut(await connect("wonder").watch().prefix("a/").startRevision(revision).create());
  }
}

async function watchThroughRestart(client) {
  const seen = nextPut(await client.watch().prefix("a/").create());
  console.log("watching");
  await once(process.stdin, "data");
  await putOnceItIsBack(client);
  const { key, value } = await seen;
  console.log(`watch: ${key} is ${value}`);
}

async function main() {
  const client = connect("wonder");
  await client.put("a/1").value("one");
  console.log(`logged in: a/1 is ${await client.get("a/1")}`);

  console.log(`denied key: ${await failure(client.get("b").string())}`);
  const stranger = connect("wander");
  console.log(`wrong password: ${await failure(stranger.get("a/1").string())}`);
  stranger.close();

  await sleep(4000);
  console.log(`token has ended: a/1 is ${await client.get("a/1")}`);
  await watchThroughRestart(client);
  client.close();
  console.log("closed");
  // Standard input and the watch are still open.
  process.exit();
}

main();

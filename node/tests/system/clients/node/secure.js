// The session of ../expected-secure.txt with etcd3.
//
// Arguments: the address, and the file of the authority that has signed the server's certificate.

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
    // By default, etcd3 makes a pause when a server is away. If the token ends meanwhile, the call
    // that logs in again waits for itself, and the client never answers.
    faultHandling: { host: () => noop },
  });
}

// What etcd has said when a call fails, as etcd3 hands it on behind the name of the code.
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
    // A watch goes on with the token that it has begun with. If the server was away for longer than
    // the token lives, the watch ends, and only a new client can begin another one.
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

import assert from 'node:assert/strict';
import { Cluster, WRITABLE, eventually } from './fixtures/cluster.js';
import { suite } from './fixtures/suite.js';

const cluster = new Cluster();
const replica = () => cluster.members[3];

suite('at a read replica', cluster, async () => {
  await cluster.start();
  const { name, peer, client } = await cluster.addMember();
  await eventually(() =>
    cluster.ctl('member', 'add', name, '--read-replica', `--peer-urls=${peer}`));
  cluster.run(replica(), '--initial-cluster-state=existing', WRITABLE);
  await eventually(async () => assert((await fetch(`${client}/readyz`)).ok));
}, {
  async 'a deleted prefix is shown as history, and an undo that skips a conflict succeeds'(tab) {
    tab.origin = replica().console;
    await cluster.putAll(['a', 'b', 'c'].map((name) => [`/app/${name}`, 'x'.repeat(350_000)]));
    await tab.go('keys', { prefix: '/app/' });
    await tab.click('Delete prefix');
    await tab.field('Type the number of keys to confirm').fill('3');
    await tab.finish('Delete 3 keys');
    await tab.sees(/^History1 MiB$/, tab.card('Space by prefix'));
    await cluster.put('/app/a', 'again');
    await tab.click('Show the undo plan');
    await tab.page.getByLabel('Only the changes of revision').check();
    await tab.sees('1 key changed again');
    await tab.click('Apply');
    await tab.finish('Change 2 keys');
    await tab.sees('Changed 2 keys.');
    assert.deepEqual([await cluster.count('/app/'), await cluster.get('/app/a')], [3, 'again']);
  },

  async 'the tile of a key opens the key'(tab) {
    tab.origin = replica().console;
    await cluster.putAll([['/tiles/key', 'y'.repeat(9000)], ['/tiles/dir/a', 'x'.repeat(9000)]]);
    await tab.go('keys', { prefix: '/tiles/' });
    await tab.click(/^key/, tab.card('Space by prefix'));
    await tab.sees('yyyy', tab.card('Value'));
  },

  async 'the holder of a lock is revoked from its row'(tab) {
    tab.origin = replica().console;
    const leases = [await cluster.grant(), await cluster.grant()];
    const keys = leases.map((lease) => `/jobs/${lease.replace(/^0+/, '')}`);
    for (const n of [0, 1]) await cluster.put(keys[n], 'client', '--lease', leases[n]);
    await tab.go('leases');
    await tab.sees('1 waiting');
    await tab.checkLayout();
    await tab.click('Revoke holder');
    await tab.finish('Revoke lease');
    assert.deepEqual([await cluster.get(keys[0]), await cluster.get(keys[1])], [null, 'client']);
  },

  async 'its role is shown, and a promotion warns of it'(tab) {
    tab.origin = replica().console;
    await tab.go('operations');
    await tab.sees('Read replica', tab.row(replica().peer));
    await tab.click('Promote');
    await tab.sees('It is a read replica.');
    await tab.finish('Promote');
    assert.match(await cluster.ctl('member', 'list'), /m4, .*, false$/m);
  },
});

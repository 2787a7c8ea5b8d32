import { execFileSync } from 'node:child_process';
import { Cluster, eventually, freeUrl } from './fixtures/cluster.js';
import { suite } from './fixtures/suite.js';

const cluster = new Cluster();
const [source, peer] = [await freeUrl(), await freeUrl()];

/** @param {string} value */
function putInEtcd(value) {
  execFileSync('etcdctl', [`--endpoints=${source}`, 'put', '/origin', value], { stdio: 'pipe' });
}

suite('a migration from etcd', cluster, async () => {
  cluster.spawn('etcd', 'etcd', [
    `--listen-client-urls=${source}`, `--advertise-client-urls=${source}`,
    `--listen-peer-urls=${peer}`, `--initial-advertise-peer-urls=${peer}`,
    `--initial-cluster=default=${peer}`,
  ]);
  await eventually(() => putInEtcd('first'));
  await cluster.start(() => [`--follow=${source}`]);
}, {
  async 'its progress is shown up to the cutover'(tab) {
    await tab.go('operations');
    await tab.sees('In sync', tab.card('Migration'));
    await tab.sees(new URL(source).host);
    putInEtcd('written to etcd');
    await tab.sees('3 of 3', tab.card('Migration'));
    await tab.checkLayout();
    await tab.go('keys', { key: '/origin' });
    await tab.sees('written to etcd');
    await eventually(() => cluster.ctl('take-over'));
    await tab.click('Operations');
    await tab.sees('Completed', tab.card('Migration'));
  },
});

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect } from 'node:net';
import { Cluster, WRITABLE, eventually } from './fixtures/cluster.js';
import { mode, suite } from './fixtures/suite.js';

const cluster = new Cluster();
const FLAGS = [WRITABLE, `--archive-url=file://${cluster.directory}/archive`];

/** @param {string} path @param {object} request */
async function callGateway(path, request, authorization = '') {
  const options = { method: 'POST', headers: { authorization }, body: JSON.stringify(request) };
  return (await fetch(`${cluster.members[0].client}/v3/${path}`, options)).json();
}

suite('operations and failures', cluster, async () => {
  await cluster.start(() => FLAGS);
  await cluster.put('/greeting', 'hello');
}, {
  async 'a snapshot and the archive have the newest revision'(tab) {
    const revision = await cluster.put('/random', randomBytes(500_000));
    await tab.go('operations');
    await tab.click('Download snapshot');
    const status = await cluster.json('snapshot', 'status', await tab.download());
    assert.equal(String(status.revision), revision);
    await tab.sees(`Restorable toRevision ${revision}`, tab.card('Archive'));
  },

  async 'the leadership moves only after a confirmation'(tab) {
    const leader = await cluster.leader();
    const [successor] = cluster.members.filter((member) => member !== leader);
    await tab.go('operations');
    await tab.click('Make leader', tab.row(successor.peer));
    await tab.finish('Cancel');
    assert.equal(await cluster.leader(), leader);
    await tab.click('Make leader', tab.row(successor.peer));
    await tab.finish('Transfer leadership');
    assert.equal(await cluster.leader(), successor);
    await tab.sees(/^Leader$/, tab.row(successor.peer));
  },

  async 'a client is listed and disconnected'(tab) {
    const { port } = new URL(cluster.members[1].client);
    const socket = connect({ port: Number(port), host: '127.0.0.1', localAddress: '127.0.0.77' });
    const closed = once(socket.resume(), 'close');
    socket.write('GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n');
    await tab.go('clients');
    await tab.click('Disconnect', tab.row('127.0.0.77'));
    await tab.finish('Close connections');
    await closed;
  },

  async 'an alarm is reported and disarmed'(tab) {
    const memberID = BigInt(`0x${(await cluster.ctl('member', 'list')).split(',')[0]}`).toString();
    // revctl cannot raise an alarm. NOSPACE would clear itself, because there is space.
    const { token } = await callGateway('auth/authenticate', { name: 'root', password: 'secret' });
    const alarm = { action: 'ACTIVATE', memberID, alarm: 'CORRUPT' };
    await callGateway('maintenance/alarm', alarm, token);
    assert.match(await cluster.ctl('alarm', 'list'), /CORRUPT/);
    await tab.go('overview');
    await tab.sees('CORRUPT', tab.card('Health'));
    await tab.click('Operations');
    await tab.click('Disarm');
    await tab.finish('Disarm');
    assert.equal(await cluster.ctl('alarm', 'list'), '');
  },

  async 'a learner is promoted and removed'(tab) {
    const learner = await cluster.addMember();
    await eventually(() =>
      cluster.ctl('member', 'add', learner.name, '--learner', `--peer-urls=${learner.peer}`));
    await tab.go('operations');
    await tab.sees('Not started', tab.row(learner.peer));
    await tab.checkLayout();
    cluster.run(learner, '--initial-cluster-state=existing', ...FLAGS);
    await tab.click('Promote');
    await tab.sees('4 voting members');
    await tab.finish('Promote');
    assert.match(await cluster.ctl('member', 'list'), /m4, .*, false/);
    await tab.click('Remove', tab.row(learner.peer));
    await tab.finish('Remove member');
    assert.doesNotMatch(await cluster.ctl('member', 'list'), /m4/);
    cluster.members.pop();
  },

  async 'the console outlasts the leader, the quorum and its own member'(tab) {
    const leader = await cluster.leader();
    const [own, other] = cluster.members.filter((member) => member !== leader);
    tab.origin = own.console;
    await tab.go('overview');
    await tab.sees('Leader', tab.row(leader.client));
    await cluster.kill(leader.name);
    await tab.sees('Unreachable', tab.row(leader.client));
    await tab.sees('Leader', tab.row((await cluster.leader()).client));
    await tab.sees(leader.name, tab.card('Health'));

    await cluster.kill(other.name);
    await tab.sees(`Member ${own.name} has no leader`);
    await tab.page.reload();
    await tab.sees('Critical', tab.card('Health'));
    await tab.checkAccessibility();
    await tab.checkLayout();
    await tab.click('Operations');
    await tab.click('Download snapshot');
    assert((await cluster.json('snapshot', 'status', await tab.download())).revision > 1);
    await tab.go('history', { key: '/greeting' });
    await tab.sees('hello', tab.page.locator('ins'));
    await tab.click('Current value');
    assert(await tab.control('Edit').isDisabled());

    await cluster.kill(own.name);
    await tab.sees('The data below is stale');
    await tab.click('Refresh');
    await tab.sees('hello', tab.card('Value'));
    for (const member of [own, other]) cluster.run(member, ...FLAGS);
    await tab.lacks('stale');
    if (mode.hasUsers) {
      // The restart has ended the login, and with it the view.
      await tab.card('Health').waitFor();
      await tab.go('keys', { key: '/greeting' });
    }
    await tab.click('Delete');
    await tab.finish('Delete key');
    assert.equal(await cluster.get('/greeting'), null);
  },
});

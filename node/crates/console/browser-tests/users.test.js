import assert from 'node:assert/strict';
import { Cluster, WRITABLE } from './fixtures/cluster.js';
import { putExamples, views } from './fixtures/data.js';
import { suite } from './fixtures/suite.js';

const cluster = new Cluster();
let revision = '';

suite('with users', cluster, async () => {
  await cluster.start((index) => (index === 2 ? [] : [WRITABLE]));
  revision = await putExamples(cluster);
  for (const command of [
    'user add ada:secret', 'role add app', 'user grant-role ada app',
    'role grant-permission app read /config/ --prefix',
    'role grant-permission app readwrite /config/flags/ --prefix',
  ]) await cluster.ctl(...command.split(' '));
  await cluster.enableAuth();
}, {
  async 'a login returns to the linked page, and lasts until the logout'(tab) {
    await tab.go('keys', { key: '/config/checkout' });
    await tab.logIn('root', 'wrong');
    await tab.page.getByRole('alert').waitFor();
    await tab.checkAccessibility();
    await tab.checkLayout();
    await tab.logIn('root', 'secret');
    await tab.sees('db.internal');
    await tab.page.reload();
    for (const [, link, content] of views(revision)) {
      await tab.go(link);
      await tab.shows(content);
      assert.deepEqual(await tab.page.locator('.notice').allInnerTexts(), [], link);
    }
    await tab.click('Download snapshot');
    assert((await cluster.json('snapshot', 'status', await tab.download())).totalKey > 400);
    await tab.click('Log out');
    await tab.field('User').waitFor();
    assert.equal(await tab.page.evaluate('localStorage.length'), 0);
  },

  async 'a user sees and changes only what the roles permit'(tab) {
    await tab.go('keys', { prefix: '/' });
    await tab.logIn('ada', 'secret');
    await tab.sees('You have access to');
    await tab.sees('config/', tab.card('Contents'));
    await tab.lacks('registry');
    await tab.go('keys', { key: '/services/api/host-a' });
    await tab.sees('Not permitted', tab.card('Value'));
    await tab.go('keys', { key: '/config/search' });
    assert(await tab.control('Delete').isDisabled());
    await tab.click('Live');
    await tab.sees('Watching');
    await tab.click('Leases');
    await tab.sees('Not permitted', tab.card('Leases'));
    await tab.click('Operations');
    await tab.sees('need a user with the root role');
    assert(await tab.control('Download snapshot').isDisabled());
  },

  async 'a read-only console disables writes even for root, and says why'(tab) {
    tab.origin = cluster.members[2].console;
    await tab.go('keys', { prefix: '/config/', key: '/config/checkout' });
    await tab.logIn('root', 'secret');
    for (const [next, ...names] of [
      ['Versions', 'New key', 'Edit', 'Delete', 'Delete prefix'],
      ['Operations', 'Restore this version'],
      ['Overview', 'Make leader', 'Remove'],
    ]) {
      for (const name of names) assert(await tab.control(name).first().isDisabled(), name);
      await tab.sees(WRITABLE);
      await tab.click(next);
    }
  },

  async 'root logs in and reads without a quorum'(tab) {
    await cluster.kill('m2');
    await cluster.kill('m3');
    await tab.go('keys', { key: '/config/checkout' });
    await tab.logIn('root', 'secret');
    await tab.sees('db.internal');
    await tab.sees('m1 has no leader');
  },
});

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import { Cluster, eventually } from './fixtures/cluster.js';
import { DEPLOYMENT, deployment, secret } from './fixtures/data.js';
import { mode, suite } from './fixtures/suite.js';

/** @import { Tab } from './fixtures/browser.js' */

const cluster = new Cluster();

/** @param {Tab} tab @param {string} link @param {Record<string, string>} [params] */
async function open(tab, link, params) {
  await cluster.settle();
  await tab.go(link, params);
}

suite('incidents', cluster, () => cluster.start(), {
  async 'a deleted Deployment is found without a revision, and brought back'(tab) {
    await cluster.put(DEPLOYMENT, deployment('shop:1.25'));
    await cluster.put(DEPLOYMENT, deployment('shop:1.27'));
    await cluster.ctl('del', DEPLOYMENT);
    await cluster.put(`${DEPLOYMENT}-later`, 'stays');
    await open(tab, 'history', { prefix: '/registry/' });
    await tab.click(DEPLOYMENT, tab.row('Updated'));
    await tab.seesDiff('image: shop:1.25', 'image: shop:1.27');
    assert.equal(await tab.page.locator('ins, del').count(), 2);
    await tab.page.goBack();
    await tab.click('Plan an undo', tab.row('Deleted'));
    await tab.click('Show change');
    await tab.sees('kind: Deployment', tab.page.locator('ins'));
    await tab.checkLayout();
    await tab.click('Apply');
    await tab.finish('Change 1 key');
    assert.equal(await cluster.get(DEPLOYMENT, 'hex'), deployment('shop:1.27').toString('hex'));
    assert.equal(await cluster.get(`${DEPLOYMENT}-later`), 'stays');
  },

  async 'restoring a version of an object plans an undo of only that key'(tab) {
    const key = `${DEPLOYMENT}-2`;
    for (const image of ['shop:1', 'shop:2']) await cluster.put(key, deployment(image));
    await cluster.ctl('del', key);
    await cluster.put(`${key}-other`, 'stays');
    await open(tab, 'history', { key });
    await tab.click('Restore the deleted value');
    await tab.sees('Only this key');
    assert.doesNotMatch(await tab.card('Undo plan').innerText(), /-other/);
    await tab.click('Apply');
    await tab.finish('Change 1 key');
    assert.equal(await cluster.get(key, 'hex'), deployment('shop:2').toString('hex'));
  },

  async 'a Secret is masked until it is asked for, and an encrypted value names its key'(tab) {
    const key = '/registry/secrets/shop/db';
    for (const password of ['hush-1', 'hush-2']) await cluster.put(key, secret(password));
    await cluster.put(`${key}2`, 'k8s:enc:aescbc:v1:key7:ciphertext');
    const shown = btoa('hush-2');
    for (const link of ['keys', 'history']) {
      await open(tab, link, { key, view: 'text' });
      await tab.sees('password: (masked');
      assert.doesNotMatch(await tab.page.innerText('body'), new RegExp(`hush|${shown}`));
      await tab.click('Show secret data');
      await tab.sees(link === 'keys' ? 'hush-2' : shown);
    }
    await tab.go('keys', { key: `${key}2` });
    await tab.sees('Encrypted by aescbc:v1 with the key key7');
  },

  async 'the history of deleted keys is shown as space, and a compaction frees it'(tab) {
    await cluster.putAll([0, 1, 2].map((n) => [`/logs/${n}/a`, 'x'.repeat(350_000)]));
    await cluster.ctl('del', '/logs/', '--prefix');
    await open(tab, 'keys', { prefix: '/logs/' });
    const card = tab.card('Space by prefix');
    await tab.sees(/^Current data0 B$/, card);
    await tab.sees(/^History1 MiB$/, card);
    await tab.click('Compact history');
    const { header } = await cluster.json('get', 'x');
    await tab.dialog.getByRole('textbox').fill(String(header.revision));
    await tab.finish('Compact');
    await tab.sees(/^History0 B$/, card);
  },

  async 'a prefix is exported as revctl does, and a lease is revoked'(tab) {
    await cluster.putAll([['/app/a', 'text'], ['/app/b', randomBytes(700_000)], ['/apq', 'no']]);
    const lease = await cluster.grant();
    await cluster.put('/app/c', 'leased', '--lease', lease);
    await open(tab, 'keys', { prefix: '/app/' });
    await tab.click('Export');
    const file = await tab.download(tab.dialog);
    assert.equal(readFileSync(file, 'utf8').trim(), await cluster.ctl('export', '/app/'));
    await tab.click('Leases');
    await tab.click('Revoke', tab.row('/app/c'));
    await tab.finish('Revoke lease');
    assert.equal(await cluster.get('/app/c'), null);
  },

  async 'compact JSON is edited indented, and broken JSON is saved only after a warning'(tab) {
    await cluster.put('/json', '{"a":[1,2],"b":"x y"}');
    await open(tab, 'keys', { key: '/json' });
    await tab.click('Edit');
    const text = await tab.field('Value').inputValue();
    assert.match(text, /^ {2}"b": "x y"$/m);
    await tab.field('Value').fill(text.replace(']', ''));
    await tab.click('Review');
    await tab.sees('was valid JSON, and this one is not');
    await tab.control('Save anyway').waitFor();
    await tab.click('Back to editing');
    await tab.field('Value').fill(text.replace('2', '3'));
    await tab.click('Review');
    await tab.finish('Save');
    assert.equal(await cluster.get('/json'), '{"a":[1,3],"b":"x y"}');
  },

  async 'a lock links only to its own keys'(tab) {
    const lease = await cluster.grant();
    await cluster.put(`/jobs/${lease.replace(/^0+/, '')}`, 'holder', '--lease', lease);
    await cluster.put('/jobs-config', 'other');
    await open(tab, 'leases');
    await tab.click('/jobs', tab.card('Locks and elections'));
    await tab.sees('1 key', tab.card('Contents'));
    await tab.lacks('-config');
  },

  async 'trailing spaces are visible, search ignores any case, and an open value refreshes'(tab) {
    await cluster.putAll([['/text/ÜBER ', 'first'], ['/text/other', '']]);
    await open(tab, 'keys', { prefix: '/text/', search: 'über' });
    await tab.click(/ÜBER\\x20/, tab.card('Matches'));
    await tab.sees('first', tab.card('Value'));
    await cluster.put('/text/ÜBER ', 'second');
    await tab.sees('second', tab.card('Value'));
  },

  async 'a user who may only read is offered no change, and exports what is readable'(tab) {
    if (!mode.hasUsers) await cluster.enableAuth();
    for (const command of [
      'user add ada:secret', 'role add app', 'user grant-role ada app',
      'role grant-permission app read /team/a', 'role grant-permission app readwrite /team/b',
    ]) await cluster.ctl(...command.split(' '));
    await cluster.putAll([['/team/a', '1'], ['/team/b', '2'], ['/team/c', '3']]);
    await tab.page.removeLocatorHandler(tab.field('User'));
    await open(tab, 'keys');
    if (mode.hasUsers) await tab.click('Log out');
    await tab.logIn('ada', 'secret');
    await tab.control('Log out').waitFor();
    await tab.go('keys', { prefix: '/team/', key: '/team/b' });
    await eventually(async () => assert(await tab.control('Edit').isEnabled()));
    await tab.go('keys', { prefix: '/team/', key: '/team/a' });
    await tab.sees('/team/a', tab.card('Value'));
    for (const name of ['Edit', 'Delete', 'Delete prefix']) {
      assert(await tab.control(name).isDisabled(), name);
    }
    await tab.click('Close');
    assert(await tab.control('Compact history').isDisabled());
    await tab.click('Export');
    assert.equal(readFileSync(await tab.download(tab.dialog), 'utf8').split('\n').length, 3);
    await tab.sees('omits the keys that you may not read');
  },

  async 'a snapshot declares its length, so that a download that is cut short fails'(tab) {
    await open(tab, 'operations');
    if (!mode.hasUsers) await tab.logIn('root', 'secret');
    await tab.click('Download snapshot');
    const file = await tab.download(tab.dialog);
    assert((await cluster.json('snapshot', 'status', file)).totalKey > 0);

    // The same request, without the browser's download manager, which hides the headers.
    const login = String(await tab.page.evaluate('localStorage.getItem("revd-token")'));
    const [instance, token] = login.split(' ');
    const { url } = await eventually(async () => {
      const headers = {
        'Content-Type': 'application/json', Authorization: `Bearer ${token}`,
        'revd-console': instance,
      };
      const request = { method: 'POST', headers, body: '{}' };
      const reply = await fetch(`${tab.origin}/api/snapshot`, request);
      assert(reply.ok);
      return reply.json();
    });
    const response = await fetch(`${tab.origin}/${url}`);
    assert.equal(response.headers.get('content-length'), String(statSync(file).size));
    assert.equal((await response.arrayBuffer()).byteLength, statSync(file).size);
  },
});

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { Cluster, IS_LONG, eventually } from './fixtures/cluster.js';
import {
  LARGE, MARKUP, SLASHES, bulkKey, putBulk, putExamples, putOddKeys, views,
} from './fixtures/data.js';
import { suite } from './fixtures/suite.js';

const KEYS = IS_LONG ? 1_000_000 : 21_000;
const COUNTED = `${KEYS.toLocaleString('en')} keys`;
const cluster = new Cluster();
let revision = '';

suite(`reading ${COUNTED}`, cluster, async () => {
  await cluster.start();
  await putBulk(cluster, KEYS);
  await putOddKeys(cluster);
  await cluster.put('/numbers', '{"id":12345678901234567890,"x":1.10,"s":"a, \\"b\\": {","e":[]}');
  revision = await putExamples(cluster);
}, {
  async 'every page is accessible in both themes and fits a phone'(tab) {
    for (const [, link, content] of views(revision)) {
      await tab.go(link);
      await tab.shows(content);
      assert.deepEqual(await tab.page.getByRole('alert').allInnerTexts(), [], link);
      await tab.checkLayout();
      await tab.checkAccessibility();
    }
  },

  async 'the overview shows the members, the keys and growing charts'(tab) {
    await tab.go('overview');
    await tab.sees('3 of 3');
    await tab.sees((await cluster.count('/')).toLocaleString('en'), tab.card('Health'));
    await tab.sees('Leader', tab.row((await cluster.leader()).client));
    await tab.sees('Quota 2 GiB');
    await tab.page.locator('canvas').nth(3).waitFor();
    const request = await tab.page.waitForRequest('**/api/charts');
    assert(request.postDataJSON().after > 0);
  },

  async 'the tree is paged, and a page has a link'(tab) {
    await tab.go('keys', { prefix: '/' });
    await tab.click(`bulk/ ${COUNTED}`);
    await tab.sees('item-0000000');
    const next = bulkKey(await tab.row('item-').count()).slice('/bulk/'.length);
    await tab.click('Next page');
    await tab.sees(next, tab.row('item-').first());
    await tab.page.reload();
    await tab.sees(next, tab.row('item-').first());
    await tab.click('First page');
    await tab.sees('item-0000000');
    await tab.click('/');
    await tab.click('Measure space');
    await tab.sees('bulk/', tab.card('Space by prefix'));
    await tab.click(/^registry\//, tab.card('Contents'));
    await tab.page.getByTitle(/^shop\/: .* in 72 keys/).click();
    await tab.sees(/^Pod$/, tab.row('web-0'));
    await tab.shows('.treemap');
  },

  async 'a search reaches the last key, and can be stopped and continued'(tab) {
    // A fast member would finish before the click, so the search is held after an empty start.
    const json = { entries: [], next: '/', scanned: 1, total: KEYS };
    await tab.page.route('**/api/search', (route) =>
      (route.request().postDataJSON().from ? undefined : route.fulfill({ json })));
    await tab.go('keys');
    await tab.page.getByLabel('In values').check();
    await tab.field('Search text').fill(`VALUE ${KEYS - 1}.`);
    await tab.click('Search');
    await tab.click('Stop');
    await tab.sees(/Stopped: [\d,]+ of/);
    await tab.page.unroute('**/api/search');
    await tab.click('Continue');
    await tab.sees(bulkKey(KEYS - 1));
    await tab.page.getByLabel('In values').uncheck();
    await tab.sees('No matches');
    await tab.click('Clear search');
    await tab.sees('Contents');
  },

  async 'the views of a value do not alter it'(tab) {
    await tab.go('keys', { key: '/numbers' });
    assert.equal(await tab.page.innerText('.code'),
      '{\n  "id": 12345678901234567890,\n  "x": 1.10,\n  "s": "a, \\"b\\": {",\n  "e": []\n}');
    await tab.click('Text');
    await tab.sees('{"id":12345678901234567890,');
    await tab.click('Hex');
    await tab.page.reload();
    await tab.sees('7b 22 69 64');
  },

  async 'a value of 1.5 MB is shown in parts, downloaded and compared'(tab) {
    await tab.go('keys', { prefix: '/odd/', key: '/odd/large' });
    assert(readFileSync(await tab.download(), 'utf8') === LARGE);
    await tab.click('Load all');
    await tab.click('JSON');
    await tab.click('Next part');
    await tab.sees('Part 2 of');
    await tab.click('Previous part');
    await tab.click('Previous part');
    await tab.sees('"item 49999');
    await tab.checkLayout();
    await tab.click('Versions');
    await tab.click('Load and compare');
    await tab.sees('changed lines hidden');
    assert((await tab.page.content()).length < 100_000);
  },

  async 'odd keys stay text and keep the layout on every page'(tab) {
    /** @param {string[]} texts */
    async function check(...texts) {
      for (const text of texts) await tab.sees(text);
      await tab.shows('.card');
      assert.equal(await tab.page.locator('main img').count(), 0);
      await tab.checkLayout();
    }
    await tab.go('keys', { prefix: '/odd/' });
    const values = { [MARKUP]: MARKUP, '\\xff\\xfe': 'invalid', 'a\\\\b &?#%2F+': 'punctuation' };
    for (const [name, value] of Object.entries(values)) {
      await tab.row(name).click();
      await tab.sees(value, tab.page.locator('.code'));
      await check();
    }
    await tab.go('keys', { prefix: SLASHES, key: SLASHES });
    await check('slashes', '2 keys');
    await tab.click('Versions');
    await check('compared as text');
    await tab.go('live');
    await tab.sees('Watching');
    await putOddKeys(cluster);
    const lease = await cluster.grant();
    for (const name of [MARKUP, SLASHES]) {
      await cluster.put(`${name}/${lease.replace(/^0+/, '')}`, MARKUP, '--lease', lease);
    }
    await check(MARKUP, '\\xff\\xfe', '////');
    await tab.go('leases');
    await check(MARKUP, '////', 'does not refresh itself');
    await cluster.ctl('del', `/odd/${MARKUP}`);
    for (const [prefix, text] of [['/odd/', MARKUP], ['//', '////']]) {
      await tab.go('history', { scope: 'prefix', prefix, revision, view: 'undo' });
      await tab.sees(text, tab.card('Undo plan'));
      await check();
    }
  },

  async 'live changes are filtered, paused and bounded'(tab) {
    await tab.go('live');
    await tab.field('Prefix').fill('/live/');
    await tab.field('Key contains').fill('wanted');
    await tab.click('Apply');
    await tab.sees('Watching');
    await cluster.putAll([['/live/other', '1'], ['/wanted', '1'], ['/live/wanted', 'first']]);
    await tab.sees('Created', tab.row('first'));
    await tab.click('Pause');
    await cluster.ctl('del', '/live/wanted');
    await tab.page.waitForResponse('**/api/session');
    await tab.sees(/^1 change$/);
    await tab.click('Resume');
    await tab.sees('Deleted');
    await tab.checkAccessibility();
    for (let round = 1; round <= 5; round++) {
      await cluster.putAll(Array.from({ length: 120 }, (_, key) => [`/live/wanted${key}`, 'x']));
      await tab.sees(`${2 + round * 120} changes`);
    }
    assert.equal(await tab.page.locator('tbody tr').count(), 200);
    await tab.click('Clear');
    await tab.sees('Waiting for changes');
  },

  async 'polling keeps the focus and typed text, and stops in a hidden tab'(tab) {
    await tab.page.clock.install();
    await tab.go('live');
    await tab.field('Prefix').fill('/half');
    await tab.sees('Watching');
    await cluster.put('/polled', '1');
    await tab.sees('/polled');
    await tab.page.keyboard.type('-typed');
    assert.equal(await tab.field('Prefix').inputValue(), '/half-typed');
    await tab.page.evaluate('Object.defineProperty(document, "hidden", { value: 1, writable: 1 })');
    await cluster.put('/while-hidden', '1');
    let requests = 0;
    tab.page.on('request', () => requests++);
    await tab.page.clock.runFor(5000);
    assert.equal(requests, 0);
    await tab.page.evaluate(
      'document.hidden = 0; document.dispatchEvent(new Event("visibilitychange"))');
    await tab.sees('/while-hidden');
  },

  async 'an election shows its holder, and then the successor'(tab) {
    for (const [index, name] of ['first', 'second'].entries()) {
      cluster.ctlInBackground(name, 'elect', '/jobs/backup', name);
      await eventually(async () => assert.equal(await cluster.count('/jobs/'), index + 1));
    }
    await tab.go('leases');
    await tab.sees(/\d+ min of 30 min/, tab.row('/services/api/host-a'));
    await tab.field('Prefix').fill('/jobs/');
    await tab.click('Find');
    await tab.sees('Holds', tab.row('first'));
    await tab.sees('Waits', tab.row('second'));
    await cluster.kill('first', 'SIGTERM');
    await tab.sees('Holds', tab.row('second'));
  },

  async 'the chosen theme survives a reload'(tab) {
    await tab.go('history');
    await tab.click('Switch theme');
    await tab.page.reload();
    assert.equal(await tab.page.evaluate('getComputedStyle(document.body).colorScheme'), 'dark');
  },

  async 'these tests notice a violation of the CSP'(tab) {
    await tab.go('history');
    await tab.page.evaluate(() => document.body.setAttribute('style', 'color: red'));
    await eventually(() => assert.match(tab.problems.pop() ?? '', /Content Security Policy/));
  },
});

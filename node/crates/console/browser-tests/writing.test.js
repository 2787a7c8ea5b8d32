import assert from 'node:assert/strict';
import { DESKTOP } from './fixtures/browser.js';
import { Cluster } from './fixtures/cluster.js';
import { LARGE } from './fixtures/data.js';
import { suite } from './fixtures/suite.js';

/** @import { Tab } from './fixtures/browser.js' */

const cluster = new Cluster();

/** @param {Tab} tab @param {string} key @param {string | Buffer} value */
async function open(tab, key, value) {
  await cluster.put(key, value);
  await cluster.settle();
  await tab.go('keys', { key });
  await tab.shows('.code');
}

/** @param {Tab} tab @param {string} name */
async function activateByKeyboard(tab, name) {
  const control = tab.control(name);
  for (let presses = 0; !(await control.evaluate((one) => one.matches(':focus'))); presses++) {
    assert(presses < 40, `Tab does not reach ${name}`);
    await tab.page.keyboard.press('Tab');
  }
  await tab.page.keyboard.press('Enter');
}

/**
 * The second click of a double click. It is aimed, because whether the button is under the pointer
 * by itself depends on the window and the content.
 * @param {Tab} tab @param {string} name
 */
async function clickAgain(tab, name) {
  await tab.control(name, tab.dialog).hover();
  await tab.page.mouse.down({ clickCount: 2 });
  await tab.page.mouse.up({ clickCount: 2 });
}

/**
 * Counts in the page, so that a test need not wait for a request that should never come.
 * @param {Tab} tab @param {() => Promise<void>} input
 */
async function submissions(tab, input) {
  const counter = await tab.page.evaluateHandle(() => {
    const counter = { count: 0 };
    addEventListener('submit', () => counter.count++, true);
    return counter;
  });
  await input();
  return counter.evaluate(({ count }) => count);
}

suite('writing', cluster, () => cluster.start(), {
  async 'a key is created with only the keyboard'(tab) {
    const { keyboard } = tab.page;
    await tab.go('overview');
    await activateByKeyboard(tab, 'Keys');
    await tab.sees('No keys here');
    await activateByKeyboard(tab, 'New key');
    await tab.field('Key').waitFor();
    await keyboard.press('Escape');
    await tab.page.locator('dialog').waitFor({ state: 'detached' });
    await keyboard.press('Enter');
    await tab.field('Key').waitFor();
    await keyboard.type('/typed');
    await keyboard.press('Tab');
    await keyboard.type('hello');
    // With unsaved text, the dialog stays.
    await keyboard.press('Escape');
    await activateByKeyboard(tab, 'Review');
    await activateByKeyboard(tab, 'Save');
    await tab.sees('hello', tab.card('Value'));
    assert.equal(await cluster.get('/typed'), 'hello');
  },

  async 'Back closes a dialog, unless it has unsaved text'(tab) {
    await tab.go('leases');
    await open(tab, '/kept', 'original');
    await tab.click('Edit');
    await tab.field('Value').waitFor();
    await tab.page.goBack();
    await tab.dialog.waitFor({ state: 'detached' });
    await tab.page.goForward();
    await tab.click('Edit');
    await tab.field('Value').fill('mine');
    await tab.page.goBack();
    await tab.click('Review');
    await tab.finish('Save');
    assert.equal(await cluster.get('/kept'), 'mine');
  },

  async 'a conflict keeps the text and shows the new value'(tab) {
    await open(tab, '/registry/edited', 'original');
    await tab.click('Edit');
    await tab.sees('bypasses the Kubernetes API server');
    await tab.field('Value').fill('mine');
    await tab.checkAccessibility();
    await tab.click('Review');
    await tab.seesDiff('original', 'mine');
    await cluster.put('/registry/edited', 'theirs');
    await tab.click('Save');
    await tab.sees('Not saved');
    await tab.seesDiff('theirs', 'mine');
    assert.equal(await cluster.get('/registry/edited'), 'theirs');
    await tab.checkAccessibility();
    await tab.checkLayout();
    await tab.click('Back to editing');
    await tab.click('Review');
    await tab.finish('Save anyway');
    assert.equal(await cluster.get('/registry/edited'), 'mine');
  },

  async 'the warning and the other value of a conflict stay in view while editing'(tab) {
    await open(tab, '/merged', 'original');
    await tab.click('Edit');
    await tab.field('Value').fill('mine');
    await tab.click('Review');
    await cluster.put('/merged', 'theirs\n'.repeat(100));
    await cluster.settle();
    await tab.click('Save');
    await tab.sees('Not saved');
    await tab.click('Back to editing');
    await tab.field('Value').fill('merged');
    const stored = tab.dialog.getByRole('group', { name: 'Stored value' });
    await tab.sees('theirs', stored);
    for (const part of [tab.dialog.getByRole('alert'), stored, tab.field('Value')]) {
      const { y, height } = await part.boundingBox() ?? assert.fail();
      assert(y >= 0 && y + height <= DESKTOP.height, `${part} is outside the window`);
    }
    await tab.checkAccessibility();
    await tab.checkLayout();
    await tab.click('Review');
    await tab.sees('Not saved');
    await tab.seesDiff('theirs', 'merged');
    await cluster.ctl('del', '/merged');
    await cluster.settle();
    await tab.click('Save anyway');
    await tab.sees('deleted meanwhile');
    await tab.click('Back to editing');
    await tab.field('Value').fill('again');
    await tab.sees('deleted meanwhile');
    await tab.lacks('Stored value');
  },

  async 'the conflict of a new key stays until the user chooses another key'(tab) {
    await open(tab, '/taken', 'theirs');
    await tab.click('New key');
    await tab.field('Key').fill('/taken');
    await tab.click('Review');
    await tab.click('Save');
    await tab.sees('Not saved');
    await tab.click('Back to editing');
    await tab.field('Key').fill('/free');
    await tab.sees('theirs', tab.dialog);
    await tab.click('Review');
    await tab.lacks('Not saved');
    await tab.finish('Save');
    assert.equal(await cluster.get('/taken'), 'theirs');
  },

  async 'a double click neither confirms nor cancels the next step'(tab) {
    const revision = await cluster.put('/twice/key', 'old');
    await cluster.put('/twice/key', 'new');
    const lease = await cluster.grant();
    await cluster.settle();
    for (const [link, ...steps] of [
      ['keys?key=/twice/key', 'Edit', 'Review', 'Save'],
      ['keys?prefix=/twice/', 'New key', 'Review', 'Save'],
      ['keys?key=/twice/key', 'Delete', 'Delete key'],
      ['keys?prefix=/twice/', 'Export', 'Download'],
      ['history?key=/twice/key', 'Restore this version', 'Save'],
      [`history?scope=prefix&prefix=/twice/&revision=${revision}&view=undo`,
        'Apply', 'Change 1 key'],
      ['leases', 'Revoke', 'Revoke lease'],
      ['operations', 'Download snapshot', 'Download'],
    ]) {
      await tab.go(link);
      const last = steps.pop() ?? '';
      for (const name of steps) await tab.control(name).first().click();
      await tab.control(last, tab.dialog).waitFor();
      assert.equal(await submissions(tab, () => clickAgain(tab, last)), 0, steps[0]);
      await clickAgain(tab, 'Cancel');
      await tab.finish('Cancel');
    }
    await cluster.ctl('lease', 'revoke', lease);
  },

  async 'a repeated Enter saves neither after Review nor after any conflict'(tab) {
    const { keyboard } = tab.page;
    await open(tab, '/entered', 'original');
    await tab.click('Edit');
    await tab.field('Value').fill('mine');
    await activateByKeyboard(tab, 'Review');
    await tab.seesDiff('original', 'mine');
    assert.equal(await submissions(tab, () => keyboard.press('Enter')), 0);
    for (const [value, name] of [['second', 'Save'], ['third', 'Save anyway']]) {
      await cluster.put('/entered', value);
      await cluster.settle();
      await activateByKeyboard(tab, name);
      await tab.seesDiff(value, 'mine');
      assert.equal(await submissions(tab, () => keyboard.press('Enter')), 0, value);
    }
    assert.equal(await cluster.get('/entered'), 'third');
  },

  async 'a save reports a value that is already stored, and a lease that has ended'(tab) {
    await open(tab, '/retried', 'original');
    await tab.click('Edit');
    await tab.field('Value').fill('mine');
    await tab.click('Review');
    const lease = await cluster.grant();
    await cluster.put('/retried', 'mine', `--lease=${lease}`);
    await cluster.settle();
    await tab.finish('Save');
    await tab.sees('already has this value');
    await tab.click('Edit');
    await tab.click('Review');
    await cluster.ctl('lease', 'revoke', lease);
    await tab.click('Save');
    await tab.sees('it will never expire');
    await tab.finish('Cancel');
  },

  async 'an edit changes no other byte'(tab) {
    for (const [key, value, typed, added] of [
      ['/crlf-and-bom', '\xef\xbb\xbfa\r\nb', '\nc', '\r\nc'],
      ['/mixed-endings', 'a\r\nb\nc\r', '21', '!'],
      ['/binary', '\0\xff\x80', ' fe', '\xfe'],
      ['/longer-than-shown', '\xe2\x82\xac \n'.repeat(4000), '!', '!'],
    ]) {
      await open(tab, key, Buffer.from(value, 'latin1'));
      await tab.click('Edit');
      await tab.field('Value').press('Control+End');
      await tab.page.keyboard.type(typed);
      await tab.click('Review');
      await tab.finish('Save');
      assert.equal(await cluster.get(key, 'latin1'), value + added);
    }
  },

  async 'a value of 1.5 MB is replaced from a file'(tab) {
    const changed = LARGE.replace('item 40000', 'changed');
    await open(tab, '/large', LARGE);
    await tab.click('Edit');
    await tab.page.getByLabel('Load a file')
      .setInputFiles({ name: 'large', mimeType: 'text/plain', buffer: Buffer.from(changed) });
    await tab.click('Review');
    await tab.shows('ins');
    await tab.finish('Save');
    assert((await cluster.get('/large')) === changed);
  },

  async 'a key is deleted only as it was seen, and can be restored'(tab) {
    await open(tab, '/deleted', 'seen');
    await tab.click('Delete');
    await cluster.put('/deleted', 'newer');
    await tab.click('Delete key');
    await tab.dialog.getByRole('alert').waitFor();
    await tab.finish('Cancel');
    await tab.sees('newer');
    await tab.click('Delete');
    await tab.finish('Delete key');
    assert.equal(await cluster.get('/deleted'), null);
    await tab.click('Show its versions');
    await tab.click('Restore the deleted value');
    await tab.finish('Save');
    assert.equal(await cluster.get('/deleted'), 'newer');
  },

  async 'an old version is restored, with a warning about its lease'(tab) {
    const revision = await cluster.put('/versions', 'one', '--lease', await cluster.grant());
    await open(tab, '/versions', 'two');
    await tab.click('Versions');
    await tab.seesDiff('one', 'two');
    await tab.row(`Revision ${revision}`).click();
    await tab.click('Restore this version', tab.card(`Change at revision ${revision}`));
    await tab.sees('This version had a lease');
    await tab.finish('Save');
    assert.equal(await cluster.get('/versions'), 'one');
  },

  async 'a prefix is deleted after its count is confirmed, and the undo restores it'(tab) {
    await cluster.putAll([['/app/a', '1'], ['/app/b', '2'], ['/app/c/d', '3'], ['/apple', '4']]);
    await tab.go('keys', { prefix: '/app/' });
    await tab.click('Delete prefix');
    await tab.click('Delete 3 keys');
    await tab.checkAccessibility();
    assert.equal(await cluster.count('/app'), 4);
    await tab.field('Type the number of keys to confirm').fill('3');
    await tab.finish('Delete 3 keys');
    assert.equal(await cluster.count('/app'), 1);
    await cluster.put('/app/new', '5');
    await tab.click('Show the undo plan');
    await tab.sees('3 keys deleted since then');
    await tab.page.getByLabel('Delete keys created since').check();
    await tab.click('Apply');
    await tab.finish('Change 4 keys');
    await tab.sees('Nothing to undo');
    assert.equal(await cluster.ctl('get', '/app/', '--prefix', '--print-value-only'), '1\n2\n3');
  },

  async 'an undo reports a key that changed after its plan'(tab) {
    const revision = await cluster.put('/raced/a', 'old');
    await cluster.put('/raced/a', 'planned');
    await tab.go('history', { scope: 'prefix', prefix: '/raced/', revision });
    await tab.click('Plan the undo');
    await tab.click('Apply');
    await cluster.put('/raced/a', 'newest');
    await tab.click('Change 1 key');
    await tab.sees('changed 0 of 1 key');
    assert.equal(await cluster.get('/raced/a'), 'newest');
  },

  async 'a version from before a compaction is restored, and the key keeps its lease'(tab) {
    const [revision, lease] = [await cluster.put('/aged', 'former'), await cluster.grant()];
    await cluster.ctl('compaction', await cluster.put('/other', 'value'));
    await cluster.put('/aged', 'mistake', '--lease', lease);
    await tab.go('history', { key: '/aged', revision });
    await tab.sees('former', tab.page.locator('ins'));
    await tab.click('Restore this version');
    await tab.finish('Save');
    assert.equal(await cluster.get('/aged'), 'former');
    assert.match(await cluster.ctl('lease', 'timetolive', lease, '--keys'), /aged/);
  },

  async 'a prefix is shown at a revision until that is compacted'(tab) {
    const revision = await cluster.put('/past/name', 'former');
    const last = await cluster.put('/past/name', 'present');
    await tab.go('history');
    await tab.click('A prefix');
    await tab.field('Prefix').fill('/past/');
    await tab.field('Revision').fill(revision);
    await tab.click('Show');
    await tab.row('name').click();
    await tab.sees('former');
    await tab.click('Restore this version');
    await tab.seesDiff('present', 'former');
    await tab.finish('Cancel');
    await cluster.ctl('compaction', last);
    await cluster.settle();
    await tab.page.reload();
    await tab.sees('compact');
    await tab.click('Versions');
    await tab.sees('removed by a compaction');
    await tab.sees('present', tab.page.locator('ins'));
  },
});

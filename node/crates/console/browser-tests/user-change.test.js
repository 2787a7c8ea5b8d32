// Nothing of one user remains for the next. All that the first one sees or types has `private`.

import assert from 'node:assert/strict';
import { Cluster, eventually } from './fixtures/cluster.js';
import { suite } from './fixtures/suite.js';

/** @import { Tab } from './fixtures/browser.js' */

const cluster = new Cluster();
const VIEW = { key: '/private/key', search: 'private' };

/** @param {Tab} tab */
async function start(tab, user = 'root') {
  await tab.go('keys', VIEW);
  await tab.logIn(user, 'secret');
  await tab.sees('private value', tab.card('Value'));
}

/** @param {Tab} tab */
async function startDraft(tab) {
  tab.page.on('dialog', (question) => {
    tab.problems.push(`the browser asks: ${question.type()}`);
    return question.dismiss();
  });
  await tab.click('Edit');
  await tab.field('Value').fill('private draft');
}

/** Also examines what is hidden. @param {Tab} tab */
function isClean(tab) {
  return eventually(async () => assert.doesNotMatch(await tab.page.evaluate(() => JSON.stringify([
    location.href, history.state, document.title, document.body.textContent,
    { ...localStorage }, { ...sessionStorage },
    [...document.querySelectorAll('dialog, .toast')].map(() => 'private dialog or toast'),
    [...document.querySelectorAll('input')].map(({ value }) => value),
  ])), /private/));
}

/** @param {Tab} tab */
async function nextUserFindsNothing(tab) {
  await tab.field('User').waitFor();
  await isClean(tab);
  await tab.logIn('next', 'secret');
  await tab.card('Health').waitFor();
  await isClean(tab);
}

/** Headless Chromium never hides a tab. @param {Tab} tab */
async function stopPolling(tab) {
  await tab.page.evaluate(() => void Object.defineProperty(document, 'hidden', { value: true }));
}

/** @param {string} user */
function endLogins(user) {
  return cluster.pipe(['user', 'passwd', user, '--interactive=false'], 'secret\n');
}

suite('a change of the user', cluster, async () => {
  await cluster.start();
  await cluster.put(VIEW.key, 'private value');
  await cluster.enableAuth();
  for (const user of ['ada', 'next']) {
    await cluster.ctl('user', 'add', `${user}:secret`);
    await cluster.ctl('user', 'grant-role', user, 'root');
  }
}, {
  async 'a logout empties the page before the member responds'(tab) {
    await start(tab);
    await tab.click('Edit');
    await tab.click('Review');
    await tab.finish('Save');
    await tab.sees('Saved at revision');
    await tab.page.route('**/api/log-out', () => {});
    const [request] =
      await Promise.all([tab.page.waitForRequest('**/api/log-out'), tab.click('Log out')]);
    assert.match(request.headers().authorization, /^Bearer ./);
    assert.doesNotMatch(await tab.page.content(), /private|Saved at/);
    await nextUserFindsNothing(tab);
  },

  async 'a logout in another tab discards a draft and a confirmation'(tab) {
    await start(tab);
    await startDraft(tab);
    const [deleting, other] = [await tab.openSibling(), await tab.openSibling()];
    await deleting.go('keys', VIEW);
    await deleting.click('Delete');
    await other.go('live');
    await other.click('Log out');
    await Promise.all([isClean(tab), isClean(deleting)]);
    await nextUserFindsNothing(other);
    for (const one of [tab, deleting]) {
      await one.card('Health').waitFor();
      await isClean(one);
    }
  },

  async 'a login in another tab discards a draft, also in a tab that makes no calls'(tab) {
    const other = await tab.openSibling();
    // It misses the first login and keeps its form, as it does when two logins coincide.
    await other.page.addInitScript(() =>
      addEventListener('storage', (event) => event.stopImmediatePropagation()));
    await other.go('live');
    await other.field('User').waitFor();
    await stopPolling(other);
    await start(tab);
    await startDraft(tab);
    await stopPolling(tab);
    await other.logIn('next', 'secret');
    await isClean(tab);
    await tab.sees('next', tab.page.locator('.identity'));
    await isClean(tab);
  },

  async 'the end of a token discards a draft'(tab) {
    await start(tab, 'ada');
    await startDraft(tab);
    await endLogins('ada');
    await nextUserFindsNothing(tab);
  },

  async 'a token that ends while the console is closed takes its views, but not a new link'(tab) {
    await start(tab, 'ada');
    await tab.page.goto('about:blank');
    await endLogins('ada');
    await tab.page.goBack();
    await tab.field('User').waitFor();
    await isClean(tab);
    await start(tab, 'ada');
    await tab.page.goto('about:blank');
    await endLogins('ada');
    await start(tab, 'ada');
  },

  async 'Back does not return to the views of the earlier user'(tab) {
    await start(tab);
    await tab.click('Versions');
    await tab.card('Versions').waitFor();
    await tab.click('Live');
    await tab.click('Log out');
    await tab.logIn('next', 'secret');
    await tab.control('Log out').waitFor();
    for (let entries = 2; entries > 0; entries--) {
      await tab.page.goBack();
      await isClean(tab);
    }
  },

  async 'a response that arrives after the logout leaves nothing'(tab) {
    await start(tab);
    await tab.click('New key');
    await tab.field('Key').fill('/private/late');
    await tab.click('Review');
    const other = await tab.openSibling();
    await other.go('live');
    // The page stays until its reload is answered, and that waits for the late response.
    const finished = tab.page.waitForEvent('requestfinished', (one) => one.url().endsWith('/put'));
    const reload = tab.page.waitForRequest((one) => one.isNavigationRequest());
    await tab.page.route(`${tab.origin}/`, (route) => finished.finally(() => route.fallback()));
    await tab.page.route('**/api/put', async (route) => {
      await other.click('Log out');
      await reload;
      await route.fulfill({ json: { revision: '1' } });
    });
    await tab.click('Save');
    await finished;
    await nextUserFindsNothing(tab);
  },

  async 'disabling and enabling authentication each discard a draft'(tab) {
    await start(tab);
    await startDraft(tab);
    await cluster.ctl('auth', 'disable');
    cluster.credentials = [];
    await tab.card('Health').waitFor();
    await isClean(tab);
    await tab.go('keys', VIEW);
    await tab.click('Edit');
    await tab.field('Value').fill('private draft');
    await cluster.ctl('auth', 'enable');
    await nextUserFindsNothing(tab);
  },
});

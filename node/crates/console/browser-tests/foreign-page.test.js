// What a page of another site can do at the client port. The browser resolves every name to this
// machine, as it does after DNS rebinding.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { launch } from './fixtures/browser.js';
import { Cluster } from './fixtures/cluster.js';

/**
 * Runs in the page. Tries to delete the key, and to read it in three ways.
 * @param {string} base
 */
async function useServer(base) {
  const [key, removed] = [btoa('secret'), btoa('removed')];
  const removal = { method: 'POST', body: JSON.stringify({ key: removed }) };
  await fetch(`${base}/v3/kv/deleterange`, { ...removal, mode: 'no-cors' }).catch(() => {});
  /** @param {string} path @param {RequestInit} [options] */
  const reads = (path, options) => fetch(base + path, options).then((it) => it.ok, () => false);
  const socket = new WebSocket(`${base.replace('http', 'ws')}/v3/watch`);
  const opens = new Promise((resolve) => {
    socket.onopen = () => resolve(true);
    socket.onerror = () => resolve(false);
  });
  const range = reads('/v3/kv/range', { method: 'POST', body: JSON.stringify({ key }) });
  return Promise.all([range, reads('/v2/keys/'), opens]);
}

describe('a page of another site', () => {
  const cluster = new Cluster();
  /** @type {import('playwright-core').Browser} */
  let browser;
  /** @param {number} index @param {string} host */
  const at = (index, host) => cluster.members[index].client.replace('127.0.0.1', host);

  before(async () => {
    browser = await launch('--host-resolver-rules=MAP *.example 127.0.0.1');
    await cluster.start((index) =>
      ['--enable-v2', ...index === 2 ? [`--cors=${at(1, 'app.example')}`] : []]);
  });
  after(async () => {
    cluster.stop();
    await browser?.close();
  });

  /** @param {string} site @param {string} server @param {boolean} isAllowed */
  async function check(site, server, isAllowed) {
    await cluster.put('removed', 'v');
    const page = await browser.newPage();
    await page.goto(`${site}/version`);
    assert.deepEqual(await page.evaluate(useServer, server), Array(3).fill(isAllowed));
    assert.equal(await cluster.count('removed'), isAllowed ? 0 : 1);
    await page.close();
  }

  it('cannot use a default server', () =>
    check(at(1, 'news.example'), at(0, '127.0.0.1'), false));
  it('cannot use it under its own name', () =>
    check(at(0, 'news.example'), at(0, 'news.example'), false));
  it('can use it if --cors names the site', () =>
    check(at(1, 'app.example'), at(2, '127.0.0.1'), true));
  it('cannot if --cors names another', () =>
    check(at(1, 'news.example'), at(2, '127.0.0.1'), false));
});

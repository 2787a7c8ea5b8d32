// Measures each page's first content, and the effect of open consoles on the latency of puts.
//
//   npm run benchmark -- [pages] [browsers] [replay] [--keys N] [--loads N] [--consoles N]
//                        [--rounds N] [--seconds N] [--rate PUTS_PER_SECOND]
//
// `browsers` renders the consoles on this machine, where they compete with the cluster for CPUs.
// `replay` sends the same requests without rendering. Even that client takes more CPU time than the
// member needs to respond, so further rounds send it to a call that does nothing.
// The default is all three parts.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { Tab, launch } from './fixtures/browser.js';
import { Cluster, TIMEOUT_MS } from './fixtures/cluster.js';
import { putBulk, putExamples, putOddKeys, views } from './fixtures/data.js';
import { record, replay } from './fixtures/replay.js';

const PARTS = ['pages', 'browsers', 'replay'];
const DEFAULTS = { keys: 1_000_000, loads: 9, consoles: 10, rounds: 5, seconds: 20, rate: 1000 };
const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: Object.fromEntries(Object.keys(DEFAULTS).map((name) => [name, { type: 'string' }])),
});
const sizes = Object.fromEntries(Object.entries({ ...DEFAULTS, ...values })
  .map(([name, value]) => [name, Number(value)]));
const parts = positionals.length ? positionals : PARTS;
assert(parts.every((part) => PARTS.includes(part)), `the parts are ${PARTS.join(', ')}`);
assert(Object.values(sizes).every((size) => size > 0), 'each option takes a positive number');

/** @param {number[]} samples */
function summary(samples, digits = 0) {
  const sorted = [...samples].sort((a, b) => a - b);
  const last = sorted.length - 1;
  const median = (sorted[Math.floor(last / 2)] + sorted[Math.ceil(last / 2)]) / 2;
  const [middle, min, max] = [median, sorted[0], sorted[last]].map((one) => one.toFixed(digits));
  return `${middle} (${min} to ${max})`;
}

/**
 * Runs in the page. The time is from the start of the navigation to the end of the first frame
 * with the content. The bytes are those of all responses before that frame.
 * @param {string} selector
 */
function observeFirstContent(selector) {
  const firstContent = new Promise((resolve) => new MutationObserver((_, observer) => {
    if (!document.querySelector(selector)) return;
    observer.disconnect();
    requestAnimationFrame(() => {
      const entries = /** @type {PerformanceResourceTiming[]} */ (performance.getEntries());
      const bytes = entries.reduce((sum, entry) => sum + (entry.transferSize ?? 0), 0);
      setTimeout(() => resolve({ ms: performance.now(), bytes }));
    });
  }).observe(document, { childList: true, subtree: true }));
  Object.assign(window, { firstContent });
}

/** @param {string[]} view */
async function measurePage([name, path, content]) {
  const page = await browser.newPage();
  const devtools = await page.context().newCDPSession(page);
  await page.addInitScript(observeFirstContent, content);
  /** @type {{ ms: number, bytes: number }[]} */
  const loads = [];
  for (let load = 0; load <= sizes.loads; load++) {
    await page.goto('about:blank');
    await devtools.send('Network.clearBrowserCache');
    // Otherwise the disposal of the previous page would be measured too.
    await sleep(500);
    await page.goto(`${origin}/${path}`);
    const late = sleep(TIMEOUT_MS, null, { ref: false });
    const measured = await Promise.race([page.evaluate('firstContent'), late]);
    assert(measured, `${name} shows no content`);
    loads.push(/** @type {typeof loads[0]} */ (measured));
  }
  await page.close();
  // The first load competes with the start of the browser's window.
  const [first, ...rest] = loads;
  console.log(`${name.padEnd(12)} ${summary(rest.map(({ ms }) => ms))} ms,`,
    `${summary(rest.map(({ bytes }) => bytes / 1000))} KB;`,
    `in a new window ${first.ms.toFixed(0)} ms`);
}

/** Starts with the pages that poll, and waits for the scans that run only once. */
async function openConsoles() {
  const names = ['overview', 'live', 'leases', 'operations', 'keys', 'versions'];
  const tabs = [];
  for (let index = 0; index < sizes.consoles; index++) {
    const [[, link, content]] = pages.filter(([name]) => name === names[index % names.length]);
    const tab = await Tab.open(browser, origin);
    await tab.go(link);
    await tab.shows(content);
    await tab.page.locator('.scan').waitFor({ state: 'detached', timeout: 300_000 });
    tabs.push(tab.page);
  }
  return tabs;
}

/** @param {import('playwright-core').Page[]} tabs */
const closeAll = (tabs) => Promise.all(tabs.map((tab) => tab.close()));

async function putP99Ms() {
  const report =
    await cluster.json('bench', 'put', `--rate=${sizes.rate}`, `--duration=${sizes.seconds}s`);
  assert.equal(report.failed, 0);
  return report.latency_us.p99 / 1000;
}

/**
 * @param {string} title
 * @param {Record<string, () => Promise<() => Promise<unknown>>>} loads Each returns its `stop`.
 */
async function comparePuts(title, loads) {
  console.log(`\nPut p99 in ms, ${title}: median (range); each round`);
  const names = ['no consoles', ...Object.keys(loads)];
  /** @type {number[][]} */
  const results = names.map(() => []);
  await putP99Ms();
  for (let round = 0; round < sizes.rounds; round++) {
    // The order rotates, so that a drift affects all sides.
    for (const side of names.map((_, index) => (index + round) % names.length)) {
      const stop = await loads[names[side]]?.();
      results[side].push(await putP99Ms());
      await stop?.();
    }
  }
  results.forEach((rounds, side) =>
    console.log(`${names[side]}: ${summary(rounds, 2)}; ${rounds.join(' ')}`));
}

console.log(sizes);
const cluster = new Cluster();
await cluster.start();
await putBulk(cluster, sizes.keys);
await putOddKeys(cluster);
const pages = [
  ...views(await putExamples(cluster)),
  ['all keys', 'keys', '.list a'],
  ['flat prefix', 'keys?prefix=/bulk/', '.list a'],
  ['large value', 'keys?prefix=/odd/&key=/odd/large', '.code'],
];
const origin = (await cluster.leader()).console;
const browser = await launch();

if (parts.includes('pages')) {
  console.log('\nFirst content with an empty cache: median (range)');
  await measurePage(['text file', 'preact.LICENSE.txt', 'pre']);
  for (const [name, link, content] of pages) await measurePage([name, `#/${link}`, content]);
}
if (parts.includes('browsers')) {
  await comparePuts('consoles of the leader in Chromium', {
    async consoles() {
      const tabs = await openConsoles();
      return () => closeAll(tabs);
    },
  });
}
const recorded = parts.includes('replay') ? await openConsoles() : [];
const polls = (await Promise.all(recorded.map(record))).flat();
await browser.close();
if (polls.length > 0) {
  const rate = polls.reduce((sum, { intervalMs }) => sum + 1000 / intervalMs, 0);
  await comparePuts(`replay of ${rate.toFixed(1)} requests/s`, {
    'client only': async () => replay(polls.map((it) => ({ ...it, url: `${origin}/api/log-out` }))),
    consoles: async () => replay(polls),
  });
}
cluster.stop();

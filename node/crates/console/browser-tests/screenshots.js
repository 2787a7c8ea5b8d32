// Takes a screenshot of every page in light, dark and phone form, under a varying load.
//
//   npm run screenshots -- [--out DIRECTORY] [--seconds OF_LOAD_BEFOREHAND]
//
// overview-light.png is the source of docs/images/console.png.

import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { DESKTOP, PHONE, Tab, launch } from './fixtures/browser.js';
import { Cluster, WRITABLE } from './fixtures/cluster.js';
import { putExamples, views } from './fixtures/data.js';

const { out = '../../../target/screenshots', seconds = '180' } =
  parseArgs({ options: { out: { type: 'string' }, seconds: { type: 'string' } } }).values;

const cluster = new Cluster();
await cluster.start(() => [
  WRITABLE, `--archive-url=file://${cluster.directory}/archive`, '--auto-compaction-retention=1h',
  `--quota-backend-bytes=${128 * 1024 * 1024}`,
]);
const revision = await putExamples(cluster);
for (let time = 0; time < Number(seconds); time += 5) {
  const rates = { put: 150 + 60 * Math.sin(time / 13), range: 450 + 170 * Math.sin(time / 23) };
  await Promise.all(Object.entries(rates).map(([kind, rate]) =>
    cluster.ctl('bench', kind, `--rate=${Math.round(rate)}`, '--duration=5s', '--keys=20')));
}
const browser = await launch();
const tab = await Tab.open(browser, cluster.members[0].console);

/** @param {string} name */
async function capture(name) {
  for (const form of ['light', 'phone', 'dark']) {
    await tab.page.setViewportSize(form === 'phone' ? PHONE : { ...DESKTOP, height: 960 });
    await tab.page.emulateMedia({ colorScheme: form === 'dark' ? 'dark' : 'light' });
    await tab.page.evaluate(() => new Promise(requestAnimationFrame));
    await tab.page.screenshot({ path: join(out, `${name}-${form}.png`) });
  }
}

for (const [name, link, content] of views(revision)) {
  await tab.go(link);
  await tab.shows(content);
  if (name === 'overview') await tab.shows('canvas');
  if (name === 'live') {
    await putExamples(cluster);
    await tab.sees('host-c');
  }
  await capture(name);
}

await tab.go('keys', { prefix: '/config/', key: '/config/checkout' });
await tab.click('Edit');
await tab.field('Value').fill((await tab.field('Value').inputValue()).replace('20', '50'));
await capture('edit');
await tab.click('Review');
await tab.shows('.diff');
await capture('review');
await tab.finish('Cancel');

for (const command of ['user add root:secret', 'user grant-role root root', 'auth enable']) {
  await cluster.ctl(...command.split(' '));
}
await tab.go('overview');
await tab.page.reload();
await tab.shows('.login');
await capture('login');
await tab.logIn('root', 'secret');
await tab.shows('.health');
await Promise.all([cluster.kill('m2'), cluster.kill('m3')]);
await tab.sees('Member m1 has no leader');
await tab.shows('.emblem.critical');
await capture('no-quorum');

await browser.close();
cluster.stop();
console.log(`The screenshots are in ${out}.`, ...tab.problems);

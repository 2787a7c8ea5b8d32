// Checks that assets/vendor has exactly the files of the pinned packages, and that all assets fit
// their size limit. With `--update`, it copies the files first.

import assert from 'node:assert/strict';
import { copyFileSync, readFileSync, readdirSync } from 'node:fs';
import { gzipSync } from 'node:zlib';

const ASSET_BYTES_MAX = 150_000;
/** `cargo xtask dist` finds the packages for its notices by the names of the licence files. */
const FILES = {
  'diff.js': 'diff/dist/diff.min.js',
  'diff.LICENSE.txt': 'diff/LICENSE',
  'preact.js': 'preact/dist/preact.umd.js',
  'preact-hooks.js': 'preact/hooks/dist/hooks.umd.js',
  'preact.LICENSE.txt': 'preact/LICENSE',
  'uplot.js': 'uplot/dist/uPlot.esm.js',
  'uplot.css': 'uplot/dist/uPlot.min.css',
  'uplot.LICENSE.txt': 'uplot/LICENSE',
};

for (const [name, source] of Object.entries(FILES)) {
  const [original, copy] = [`node_modules/${source}`, `assets/vendor/${name}`];
  if (process.argv.includes('--update')) copyFileSync(original, copy);
  assert(readFileSync(original).equals(readFileSync(copy)),
    `${copy} differs from ${original}; run \`npm run vendor\``);
}
assert.deepEqual(readdirSync('assets/vendor').sort(), Object.keys(FILES).sort());

const bytes = readdirSync('assets', { recursive: true, encoding: 'utf8' })
  .filter((path) => path.includes('.'))
  .reduce((sum, path) => sum + gzipSync(readFileSync(`assets/${path}`)).length, 0);
console.log(`The compressed assets have ${bytes} of at most ${ASSET_BYTES_MAX} bytes.`);
assert(bytes <= ASSET_BYTES_MAX);

// Bundles ui/ and its libraries into assets/, which the crate embeds. The result is committed, so
// that building revd needs no Node.js. With `--check`, it only verifies that assets/ is current.

import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { basename } from 'node:path';
import { build } from 'esbuild';

const { outputFiles, metafile } = await build({
  entryPoints: ['index.html', 'icon.svg', 'main.js', 'styles/main.css'].map((it) => `ui/${it}`),
  entryNames: '[name]',
  chunkNames: '[name]',
  loader: { '.html': 'copy', '.svg': 'copy' },
  outdir: 'assets',
  format: 'esm',
  bundle: true,
  splitting: true,
  minify: true,
  metafile: true,
  write: false,
});
const files = new Map(outputFiles.map(({ path, text }) => [basename(path), text]));

// `cargo xtask dist` finds the packages for its notices by the names of these files.
for (const path of Object.keys(metafile.inputs)) {
  const [directory, name] = /^node_modules\/([^/]+)/.exec(path) ?? [];
  if (name) files.set(`${name}.LICENSE.txt`, readFileSync(`${directory}/LICENSE`, 'utf8'));
}

if (!process.argv.includes('--check')) {
  rmSync('assets', { recursive: true, force: true });
  mkdirSync('assets');
  for (const [name, text] of files) writeFileSync(`assets/${name}`, text);
}
for (const name of new Set([...files.keys(), ...readdirSync('assets')])) {
  const isCurrent = readFileSync(`assets/${name}`, 'utf8') === files.get(name);
  assert(isCurrent, `assets/${name} is out of date; run \`npm run bundle\``);
}

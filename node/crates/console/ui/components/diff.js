// The difference between two values, within limits of time and size.

import { diffArrays } from 'diff';
import { call } from '../lib/api.js';
import { div, h, p, useMemo, useState } from '../lib/dom.js';
import { counted, size } from '../lib/format.js';
import { useLoad } from '../lib/requests.js';
import { areEqual, hexLines, indentJson, toBase64, toText } from '../lib/values.js';
import { secretsButton } from './controls.js';
import { loaded, notice, scrollable } from './display.js';

const CONTEXT_LINES = 3;
const RUN_LINES_MAX = 200;
const ROWS_MAX = 600;
const TIMEOUT_MS = 200;

/** Makes invisible differences visible, and splits long lines. @param {string} text */
function lines(text) {
  if (!text) return [];
  return text.replaceAll('\r', '␍').replaceAll('\ufeff', '<BOM>').split('\n')
    .flatMap((line) => line.match(/.{1,240}/gsu) ?? ['']);
}

/** @param {Uint8Array[]} values @returns {[form: string, sides: string[][]]} */
function comparable(values) {
  const texts = values.map((value) => toText(value));
  if (!texts.every((text) => text !== null)) return ['hexadecimal', values.map(hexLines)];
  const json = texts.map((text) => (text.includes('\n') ? null : text && indentJson(text)));
  const isJson = json.every((text) => text !== null) && json[0] !== json[1];
  return isJson ? ['indented JSON', json.map(lines)] : ['text', texts.map(lines)];
}

/** @param {{ added?: boolean, removed?: boolean, value: string[] }} run */
function rows({ added, removed, value }) {
  const tag = added ? 'ins' : removed ? 'del' : 'div';
  const show = (/** @type {string[]} */ part) => part.map((line) => h(tag, null, line));
  const kept = tag === 'div' ? CONTEXT_LINES : RUN_LINES_MAX / 2;
  if (value.length <= 2 * kept + 1) return show(value);
  const gap = counted(value.length - 2 * kept, tag === 'div' ? 'unchanged line' : 'changed line');
  return [...show(value.slice(0, kept)), div('gap', `${gap} hidden`), ...show(value.slice(-kept))];
}

/** @param {Uint8Array} before @param {Uint8Array} after @param {string[] | null} [yaml] */
function difference(before, after, yaml) {
  if (areEqual(before, after)) {
    return notice('info', after.length ? 'The values are equal.' : 'The value is empty.');
  }
  const [form, [old, changed]] =
    yaml ? ['YAML', yaml.map((text) => lines(text.trimEnd()))] : comparable([before, after]);
  const runs = diffArrays(old, changed, { timeout: TIMEOUT_MS })
    ?? [{ removed: true, value: old }, { added: true, value: changed }];
  const all = runs.flatMap(rows);
  return [
    scrollable('Difference', [
      all.slice(0, ROWS_MAX), all.length > ROWS_MAX && div('gap', 'Further changes are hidden'),
    ], 'code diff'),
    p('muted small', `${size(before.length)} → ${size(after.length)}, compared as ${form}`),
  ];
}

/** The member decides. @param {string} key @param {Uint8Array} value */
function mayBeObject(key, value) {
  return key.startsWith('/registry/') || String.fromCharCode(...value.subarray(0, 3)) === 'k8s';
}

/** @typedef {{ name: string, before: Uint8Array, after: Uint8Array }} Props */

/** @param {Props} props */
function ObjectDiff({ name: key, before, after }) {
  const [showsSecrets, setShowsSecrets] = useState(false);
  const request = useMemo(() => ({ key, before: toBase64(before), after: toBase64(after) }),
    [key, before, after]);
  const state = useLoad([request, showsSecrets],
    (signal) => call('describe', { ...request, showsSecrets }, signal));
  const shown = useMemo(() => state.data && difference(before, after, state.data.yaml), [state]);
  return loaded(state, ({ isSecret }) =>
    [shown, isSecret && div('row', secretsButton(showsSecrets, setShowsSecrets))]);
}

/** @param {Props} props */
export function Diff(props) {
  const { name, before, after } = props;
  return useMemo(() => (mayBeObject(name, before) || mayBeObject(name, after)
    ? h(ObjectDiff, props) : difference(before, after)), [name, before, after]);
}

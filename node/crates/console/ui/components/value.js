// A value as text, JSON, YAML or hexadecimal. Only one part of a large value is in the document.

import { call } from '../lib/api.js';
import { div, download, h, span, useMemo, useState } from '../lib/dom.js';
import { number, size } from '../lib/format.js';
import { useAction, useCall, useLoad } from '../lib/requests.js';
import { href, hrefWith } from '../lib/route.js';
import { fromBase64, hexLines, indentJson, toText } from '../lib/values.js';
import { button, secretsButton, views } from './controls.js';
import { badge, card, empty, facts, failure, loaded, scrollable } from './display.js';

/** @import { Calls, Version } from '../../api.js' */

const PART_LENGTH = 16 * 1024;
const INTERVAL_MS = 2000;
const VIEWS = { text: 'Text', json: 'JSON', hex: 'Hex' };

/** @param {string} json */
function highlighted(json) {
  return json.split(/("(?:[^"\\\n]|\\.)*":?)/).map((part, index) =>
    (index % 2 ? span(part.endsWith(':') ? 'json-name' : 'json-string', part) : part));
}

/** @param {Calls['get'][1]} stored @param {string} [chosen] @param {string} [yaml] */
function decode(stored, chosen, yaml) {
  if (chosen === 'yaml') return { view: chosen, isCut: false, content: yaml ?? '' };
  const bytes = fromBase64(stored.value);
  const isCut = bytes.length < stored.bytes;
  const text = toText(bytes, isCut);
  const wantsJson = chosen ? chosen === 'json' : /^\s*[{[]/.test(text ?? '');
  const json = text && wantsJson && !isCut ? indentJson(text) : null;
  const view = chosen ?? (text === null ? 'hex' : json ? 'json' : 'text');
  if (view === 'hex') return { view, isCut, content: bytes };
  return { view, isCut, content: view === 'json' ? json : text ?? new TextDecoder().decode(bytes) };
}

/** @param {ReturnType<typeof decode>} decoded @param {number} start */
function part({ view, content }, start) {
  if (content === null) return empty('value', 'This value is not JSON', 'View it as text or hex.');
  if (content.length === 0) return empty('value', 'The value is empty');
  const shown = content.slice(start, start + PART_LENGTH);
  if (typeof shown === 'string') {
    return scrollable('Content', view === 'json' ? highlighted(shown) : shown);
  }
  const lines = hexLines(shown).map((line, index) =>
    `${(start + index * 16).toString(16).padStart(6, '0')}  ${line}`);
  return scrollable('Content', lines.join('\n'), 'code hex');
}

/**
 * @param {object} props
 * @param {Calls['get'][1]} props.stored
 * @param {string} [props.view]
 * @param {string} [props.yaml]
 * @param {Record<string, string>} props.choices
 * @param {import('../lib/dom.js').Child} props.secrets
 * @param {() => void} props.loadAll
 */
function Content({ stored, view, yaml, choices, secrets, loadAll }) {
  const decoded = useMemo(() => decode(stored, view, yaml), [stored.value, view, yaml]);
  const [chosen, choose] = useState(0);
  const last = Math.max(0, Math.ceil((decoded.content?.length ?? 0) / PART_LENGTH) - 1);
  const index = Math.min(chosen, last);
  return [
    div('toolbar', views(choices, decoded.view), secrets),
    useMemo(() => part(decoded, index * PART_LENGTH), [decoded, index]),
    decoded.isCut && div('card-foot', span('muted grow', `The start of ${size(stored.bytes)}`),
      button('Load all', loadAll)),
    last > 0 && div('card-foot', span('muted grow', `Part ${index + 1} of ${last + 1}`),
      button('Previous part', () => choose(index === 0 ? last : index - 1)),
      button('Next part', () => choose(index === last ? 0 : index + 1))),
  ];
}

/** @param {string} key @param {string} [revision] */
async function downloadValue(key, revision) {
  const { value } = await call('get', { key, revision, isWhole: true });
  const blob = new Blob([fromBase64(value)], { type: 'application/octet-stream' });
  const url = URL.createObjectURL(blob);
  download(url, key.slice(key.lastIndexOf('/') + 1).slice(-100) || 'value');
  setTimeout(() => URL.revokeObjectURL(url), 10_000);
}

/**
 * @param {object} props
 * @param {string} props.name
 * @param {string} [props.revision]
 * @param {string} [props.view]
 * @param {(version: Version) => import('../lib/dom.js').Child} props.actions
 */
export function Value({ name: key, revision, view: chosen, actions }) {
  const [wantsAll, setWantsAll] = useState(false);
  const [showsSecrets, setShowsSecrets] = useState(false);
  const start = useCall('get', { key, revision }, revision ? undefined : INTERVAL_MS);
  const isObject = Boolean(start.data?.kind || start.data?.isSecret);
  // The other views would show the data.
  const isMasked = start.data?.isSecret && !showsSecrets;
  const asked = chosen === 'yaml' ? undefined : chosen;
  const view = isMasked || (isObject && !asked) ? 'yaml' : asked;
  const isLarge = start.data && start.data.bytes > atob(start.data.value).length;
  const isWhole = isLarge && (wantsAll || view === 'json' || view === 'yaml');
  const whole = useLoad(isWhole ? [key, start.data?.revision] : null,
    (signal) => call('get', { key, revision, isWhole }, signal));
  const state = isWhole ? whole : start;
  const after = state.data?.value ?? '';
  const object = useLoad(view === 'yaml' && after ? [after, showsSecrets] : null,
    (signal) => call('describe', { key, after, showsSecrets }, signal));
  const choices = { ...(isObject && { yaml: 'YAML' }), ...(!isMasked && VIEWS) };
  const { error, run } = useAction();
  return card('Value', [
    state.data && actions(state.data),
    button('Versions', href('history', { key }), { icon: 'history' }),
    state.data && button('Download', () => run(() => downloadValue(key, revision)),
      { icon: 'download', kind: 'bare' }),
    button('Close', hrefWith({ key: '', view: '' }), { icon: 'close', kind: 'bare' }),
  ],
  scrollable('Key', key, 'key whole-key'),
  error && failure(error),
  loaded(state, (stored) => [
    facts({
      Kind: stored.kind && badge(stored.kind, 'info'),
      Size: size(stored.bytes),
      Version: number(stored.version),
      Revision: stored.revision,
      'Create revision': stored.createRevision,
      Lease: stored.lease && span('key', stored.lease),
    }),
    view === 'yaml' && !object.data ? loaded(object, () => null) : h(Content, {
      stored,
      view,
      yaml: object.data?.yaml?.[1],
      choices,
      secrets: stored.isSecret && secretsButton(showsSecrets, setShowsSecrets),
      loadAll: () => setWantsAll(true),
    }),
  ]));
}

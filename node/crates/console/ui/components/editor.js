// Creates, edits or restores a key. Nothing is written before the user has seen the difference.

import { CallError, call } from '../lib/api.js';
import { div, h, p, span, useLayoutEffect, useMemo, useState } from '../lib/dom.js';
import { breaksJson, editable } from '../lib/editable.js';
import { size } from '../lib/format.js';
import { useAction } from '../lib/requests.js';
import { href, keyHref } from '../lib/route.js';
import { areEqual, fromBase64, toBase64 } from '../lib/values.js';
import { button, field, form } from './controls.js';
import { Modal, openDialog, target, writeFailure } from './dialog.js';
import { Diff } from './diff.js';
import { notice, scrollable } from './display.js';

/** @typedef {{ bytes: Uint8Array, revision: string, lease: string | null }} Stored */
/** @typedef {{ bytes: Uint8Array, typed: string | null }} Typing The form, to return to. */
/**
 * @typedef {object} Draft
 * @property {string} key
 * @property {Stored} base
 * @property {Uint8Array} bytes
 * @property {Typing} [input]
 * @property {number} [conflicts] How many saves of this key have found another value.
 */

/** Protects the page. The member applies its own limit. */
const FILE_BYTES_MAX = 16 * 1024 * 1024;
/** @type {Stored} */
const ABSENT = { bytes: new Uint8Array(), revision: '0', lease: null };

/** @param {string} key @param {string} [revision] @returns {Promise<Stored>} */
async function read(key, revision) {
  try {
    const stored = await call('get', { key, revision, isWhole: true });
    return { ...stored, bytes: fromBase64(stored.value) };
  } catch (error) {
    if (!revision && CallError.from(error).kind === 'not-found') return ABSENT;
    throw error;
  }
}

/** @param {Stored} base */
function conflict({ revision }) {
  return notice('critical', h('strong', null, 'Not saved. '), revision === ABSENT.revision
    ? 'The key was deleted meanwhile. Saving again creates it with your value.'
    : `The key exists with another value since revision ${revision}. Saving again overwrites it.`);
}

/**
 * The other value of a conflict, in the form of the text area, so that the user can copy from it.
 * @param {{ draft: Draft }} props
 */
function StoredValue({ draft: { key, base, bytes } }) {
  const { text } = useMemo(() => editable(base.bytes), [base]);
  return div('field stored', span('', `Stored value, at revision ${base.revision}`), text === null
    ? h(Diff, { name: key, before: base.bytes, after: bytes })
    : scrollable('Stored value', text || span('muted', 'The value is empty.')));
}

/** @param {{ draft: Draft, isNew?: boolean, close(): void, review(draft: Draft): void }} props */
function Input({ draft, isNew, close, review }) {
  const [bytes, setBytes] = useState(draft.input?.bytes ?? draft.bytes);
  const { text, hint, parse } = useMemo(() => editable(bytes), [bytes]);
  const [typed, setTyped] = useState(draft.input?.typed ?? null);
  const { isBusy, error, run } = useAction();
  const onChange = (/** @type {Event} */ event) => run(async () => {
    const file = /** @type {HTMLInputElement} */ (event.target).files?.[0];
    if (!file) return;
    if (file.size > FILE_BYTES_MAX) throw new Error(`The file exceeds ${size(FILE_BYTES_MAX)}.`);
    setBytes(new Uint8Array(await file.arrayBuffer()));
    setTyped(null);
  });
  const onInput = (/** @type {Event} */ event) =>
    setTyped(/** @type {HTMLTextAreaElement} */ (event.target).value);
  const submit = ({ key = draft.key }) => run(() => review({
    key,
    ...(key === draft.key ? { base: draft.base, conflicts: draft.conflicts } : { base: ABSENT }),
    bytes: typed === null ? bytes : parse(typed),
    input: { bytes, typed },
  }));
  return form('stack', submit,
    isNew ? [
      field('Key', 'key', draft.key, { required: true }),
      p('muted small', 'In a key, write \\\\ for a backslash and \\xNN for any byte.'),
    ] : target(draft.key),
    hint && notice('info', hint),
    draft.conflicts ? [conflict(draft.base), draft.base !== ABSENT && h(StoredValue, { draft })]
      : null,
    text !== null && h('label', { class: 'field' }, span('', 'Value'),
      h('textarea', { value: typed ?? text, onInput, spellcheck: false, autofocus: !isNew })),
    h('label', { class: 'row small muted' }, 'Load a file', h('input', { type: 'file', onChange })),
    writeFailure(error),
    div('actions', button('Cancel', close),
      button('Review', null, { kind: 'primary', denial: isBusy && 'In progress' })));
}

/** @param {import('./dialog.js').DialogProps<Draft & { isNew?: boolean, old?: Stored }>} props */
function Editor({ title, data, close }) {
  const [draft, setDraft] = useState(/** @type {Draft} */ (data));
  const [step, setStep] = useState(data.old ? 'review' : 'input');
  const [isDirty, setDirty] = useState(false);
  const { isBusy, error, run } = useAction();
  const { key, base, bytes, conflicts = 0 } = draft;
  const denial = isBusy && 'In progress';
  const isBroken = useMemo(() => breaksJson(base.bytes, bytes), [base, bytes]);
  useLayoutEffect(() => {
    window.onbeforeunload = isDirty ? (event) => event.preventDefault() : null;
    return () => { window.onbeforeunload = null; };
  }, [isDirty]);
  async function save() {
    try {
      const saved = await call('put', { key, value: toBase64(bytes), expected: base.revision });
      if (data.isNew) location.assign(keyHref(key));
      close(`Saved at revision ${saved.revision}.`);
    } catch (error) {
      if (CallError.from(error).kind !== 'conflict') throw error;
      const current = await read(key);
      // An earlier attempt that timed out may have been applied.
      if (current !== ABSENT && areEqual(current.bytes, bytes)) {
        close(`The key already has this value, since revision ${current.revision}.`);
        return;
      }
      setDraft({ ...draft, base: current, conflicts: conflicts + 1 });
    }
  }
  /** @param {Draft} edited */
  function review(edited) {
    setDraft(edited);
    setStep('review');
  }
  const content = step === 'input'
    ? h(Input, { draft, isNew: data.isNew, close, review })
    : form('stack', () => run(save),
      target(key),
      conflicts > 0 && conflict(base),
      data.old?.lease && notice('warning', 'This version had a lease, which is not restored. ',
        base.lease ? 'The key keeps its current lease.' : 'The key will never expire.'),
      data.base.lease && !base.lease && !data.old?.lease
        && notice('warning', 'The key no longer has its lease. If you save, it will never expire.'),
      isBroken && notice('warning', 'The value was valid JSON, and this one is not.'),
      h(Diff, { name: key, before: base.bytes, after: bytes }),
      writeFailure(error),
      div('actions', isBusy && p('muted grow', 'Saving…'),
        button('Cancel', close, { denial }),
        button('Back to editing', () => setStep('input'), { denial }),
        button(conflicts > 0 || isBroken ? 'Save anyway' : 'Save', null,
          { kind: 'primary', denial })));
  // Each step and each conflict opens a dialog of its own, which moves the focus to its start. A
  // repeated Enter therefore cannot save what the user has not seen.
  return h(Modal,
    { key: step + conflicts, title, isWide: true, close: isDirty || isBusy ? undefined : close },
    h('div', { onInput: () => setDirty(true) }, content));
}

/** @param {string} prefix */
export function createKey(prefix) {
  openDialog('New key',
    async () => ({ key: prefix, base: ABSENT, bytes: ABSENT.bytes, isNew: true }), Editor);
}

/** @param {string} key */
export function editKey(key) {
  openDialog('Edit value', async () => {
    const base = await read(key);
    return { key, base, bytes: base.bytes };
  }, Editor);
}

/** @param {string} key @param {string} revision */
export function restoreKey(key, revision) {
  // Only an undo follows the rules for the UIDs and deletions of Kubernetes objects.
  if (key.startsWith('/registry/')) {
    const plan = { scope: 'prefix', prefix: key, revision, view: 'undo', exact: '1' };
    location.hash = href('history', plan);
    return;
  }
  openDialog(`Restore the value of revision ${revision}`, async () => {
    const old = await read(key, revision);
    return { key, base: await read(key), bytes: old.bytes, old };
  }, Editor);
}

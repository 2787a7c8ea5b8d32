// Buttons, links and forms.

import { h, span, useLayoutEffect, useRef } from '../lib/dom.js';
import { shortened } from '../lib/format.js';
import { refresh, useCall } from '../lib/requests.js';
import { href, hrefWith, keyHref } from '../lib/route.js';
import { icon } from './icon.js';

/** @import { Session, ShortKey } from '../../api.js' */
/** @import { Child } from '../lib/dom.js' */
/** @import { IconName } from './icon.js' */

/**
 * @param {string} label
 * @param {string | (() => unknown) | null} action A URL, a function, or `null` to submit a form.
 * @param {{ icon?: IconName, kind?: string, denial?: string }} options
 *   `denial` disables the button, and says why. The kind `bare` hides the label.
 */
export function button(label, action, { icon: name, kind = '', denial } = {}) {
  const content = [name && icon(name), span(kind === 'bare' ? 'unseen' : '', label)];
  const props = { class: `button ${kind}`, title: denial || (kind === 'bare' ? label : undefined) };
  if (typeof action === 'string') return h('a', { ...props, href: action }, content);
  return h('button', {
    ...props,
    type: action ? 'button' : 'submit',
    // Unlike `disabled`, this keeps the focus, and the reason stays within reach of the keyboard.
    'aria-disabled': Boolean(denial),
    onClick: (/** @type {Event} */ event) => (denial ? event.preventDefault() : action?.()),
  }, content);
}

/** Why nothing can be written now, if so. @param {Session} session */
export function writeDenial({ allowsWrites, hasLeader }) {
  if (!allowsWrites) {
    return 'This console is read-only. To make changes, start revd with --console-allow-writes.';
  }
  return hasLeader ? '' : 'Changes need a leader.';
}

/**
 * Like `writeDenial`, and also by the user's permissions: for this key, for all keys that start
 * with it, and for at least one of those.
 * @param {Session} session
 * @param {string} key
 */
export function useDenials(session, key) {
  const { data } = useCall('access', session.isAdmin ? null : { key });
  const denial = (/** @type {keyof NonNullable<typeof data>} */ right) => writeDenial(session)
    || (session.isAdmin || data?.[right] ? '' : 'Your roles do not permit this change.');
  return { key: denial('writesKey'), prefix: denial('writesPrefix'), some: denial('writesSome') };
}

/** @param {boolean} isShown @param {(isShown: boolean) => void} setShown */
export function secretsButton(isShown, setShown) {
  return button(isShown ? 'Mask secret data' : 'Show secret data', () => setShown(!isShown));
}

/** A cut key links to the keys that start with it. @param {ShortKey} key */
export function keyLink({ key, isCut }, url = keyHref(key)) {
  return h('a', { class: 'key', href: isCut ? href('keys', { prefix: key }) : url },
    shortened(key), isCut && '…');
}

/** Links that set `view` in the URL. @param {Record<string, string>} labels */
export function views(labels, current = '') {
  return span('segments', Object.entries(labels).map(([view, label]) =>
    h('a', { href: hrefWith({ view }), 'aria-current': view === current }, label)));
}

/** @typedef {import('preact').InputHTMLAttributes<HTMLInputElement>} InputProps */

/**
 * Sets the value only when it changes, so that polling does not reset what is being typed.
 * @param {{ initial: string, props: InputProps }} props
 */
function Input({ initial, props }) {
  const ref = useRef(/** @type {HTMLInputElement | null} */ (null));
  useLayoutEffect(() => {
    if (ref.current) ref.current.value = initial;
  }, [initial]);
  const verbatim = { autocomplete: 'off', autocapitalize: 'off', spellcheck: false };
  return h(/** @type {string} */ ('input'), { ...verbatim, ...props, ref });
}

/** @param {string} label @param {string} name @param {InputProps} props */
export function field(label, name, initial = '', props = {}) {
  return h('label', { class: 'field' },
    span('', label), h(Input, { initial, props: { name, ...props } }));
}

/** A checkbox for a parameter of the URL. @param {string} label @param {string} name */
export function option(label, name, value = '') {
  const onChange = () => location.assign(hrefWith({ [name]: value ? '' : '1', from: '' }));
  return h('label', { class: 'option' },
    h('input', { type: 'checkbox', checked: Boolean(value), onChange }), label);
}

/**
 * @param {string} classes
 * @param {(values: Record<string, string>) => unknown} submit
 * @param {Child[]} content
 */
export function form(classes, submit, ...content) {
  const onSubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    const values = [...new FormData(/** @type {HTMLFormElement} */ (event.target))];
    submit(Object.fromEntries(values.map(([name, value]) => [name, String(value)])));
  };
  return h('form', { class: classes, onSubmit }, ...content);
}

/** A form whose fields are parameters of the URL. @param {Child[]} content */
export function filters(...content) {
  return form('filters', (values) => {
    const url = hrefWith({ ...values, from: '' });
    if (url === location.hash) refresh();
    else location.assign(url);
  }, ...content);
}

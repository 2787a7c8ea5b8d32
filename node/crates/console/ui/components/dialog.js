// Modal dialogs, and the message that reports their outcome. Both are outside the page's tree, so
// that new data cannot close them.

import { div, h, p, render, useLayoutEffect, useRef } from '../lib/dom.js';
import { refresh, useAction, useLoad } from '../lib/requests.js';
import { button, form } from './controls.js';
import { failure, loaded, notice, scrollable } from './display.js';
import { icon } from './icon.js';

/** @import { Child } from '../lib/dom.js' */

/** Stays until it is dismissed or the page changes. @param {Child} message */
function toast(message) {
  const region = /** @type {HTMLElement} */ (document.getElementById('toast'));
  const page = location.hash;
  const dismiss = () => render(null, region);
  window.onhashchange = () => location.hash !== page && dismiss();
  render(div('toast', icon('good'), p('', message),
    button('Dismiss', dismiss, { icon: 'close', kind: 'bare' })), region);
}

/**
 * The first click of a double click can open a dialog or its next step, and the second one then
 * reaches a button that the user has not seen.
 * @param {MouseEvent} event
 */
function ignoreRepeatedClick(event) {
  if (event.detail < 2) return;
  event.preventDefault();
  event.stopPropagation();
}

/**
 * Escape and the browser's Back and Forward call `close`. Without it, the dialog stays.
 * @param {{ title: string, close?: () => void, isWide?: boolean, children?: Child }} props
 */
export function Modal({ title, close, isWide, children }) {
  const ref = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => ref.current?.showModal(), []);
  useLayoutEffect(() => {
    const leave = () => close?.();
    addEventListener('popstate', leave);
    return () => removeEventListener('popstate', leave);
  }, [close]);
  // Some browsers ignore `closedby`.
  const onClose = () => (close ? close() : ref.current?.showModal());
  const closedby = close ? 'closerequest' : 'none';
  return h('dialog', {
    ref, class: isWide ? 'wide' : '', 'aria-label': title, closedby, onClose,
    onClickCapture: ignoreRepeatedClick,
  }, h('h2', null, title), children);
}

/**
 * @template T
 * @typedef {object} DialogProps
 * @property {string} title
 * @property {T} data
 * @property {(outcome?: Child) => void} close
 */

/**
 * Opens a dialog on data that is loaded once: what the user confirms must not change meanwhile.
 * @template T
 * @param {string} title
 * @param {() => Promise<T>} load
 * @param {(props: DialogProps<T>) => Child} Content
 */
export function openDialog(title, load, Content) {
  const opener = /** @type {HTMLElement} */ (document.activeElement);
  const host = document.body.appendChild(document.createElement('div'));
  /** @param {Child} [outcome] */
  function close(outcome) {
    render(null, host);
    host.remove();
    opener.focus();
    if (outcome) toast(outcome);
    refresh();
  }
  function Loader() {
    const state = useLoad(title, async (_, /** @type {T | undefined} */ data) => data ?? load());
    if (state.data) return h(Content, { title, data: state.data, close });
    return h(Modal, { title, close },
      loaded(state, () => null), div('actions', button('Cancel', close)));
  }
  render(h(Loader, null), host);
}

/** @param {import('../lib/api.js').CallError} [error] */
export function writeFailure(error) {
  return error && [failure(error), error.kind === 'unreachable'
    && notice('warning', 'The change may have been applied. Check before you try again.')];
}

/** The key or prefix that a dialog changes. @param {string} key */
export function target(key, isPrefix = false) {
  const isKubernetes = key.startsWith('/registry/') || (isPrefix && '/registry/'.startsWith(key));
  return [
    scrollable('Target', key || 'All keys', 'key whole-key'),
    isKubernetes && notice('warning', 'A change under /registry/ bypasses the Kubernetes API '
      + 'server, with its validation, admission and finalizers. Prefer kubectl.'),
  ];
}

/**
 * @typedef {object} Confirmation
 * @property {Child} content
 * @property {string} label
 * @property {boolean} [isDestructive]
 * @property {string} [denial]
 * @property {() => Promise<Child>} action Returns the message of success.
 */

/** @param {DialogProps<Confirmation>} props */
function Confirm({ title, data: { content, label, isDestructive, denial, action }, close }) {
  const { isBusy, error, run } = useAction();
  const busy = isBusy && 'In progress';
  return h(Modal, { title, close: isBusy ? undefined : close },
    form('stack', () => run(async () => close(await action())), content, writeFailure(error),
      div('actions', busy && p('muted grow', `${busy}…`),
        button('Cancel', close, { denial: busy }),
        button(label, null,
          { kind: isDestructive ? 'destructive' : 'primary', denial: busy ?? denial }))));
}

/** @param {string} title @param {() => Confirmation | Promise<Confirmation>} prepare */
export function confirm(title, prepare) {
  openDialog(title, async () => prepare(), Confirm);
}

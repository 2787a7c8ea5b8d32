// Preact, and short forms of the most frequent elements. Strings always become text nodes.

export const { h, render } = window.preact;
export const { useEffect, useLayoutEffect, useMemo, useRef, useState } = window.preactHooks;

/** @typedef {import('preact').ComponentChildren} Child */

/** @type {(tag: string) => (classes: string, ...children: Child[]) => Child} */
const element = (tag) => (classes, ...children) => h(tag, { class: classes || null }, ...children);

export const [div, span, p] = ['div', 'span', 'p'].map(element);

/** @param {string} url @param {string} name The name of the file. */
export function download(url, name) {
  Object.assign(document.createElement('a'), { href: url, download: name }).click();
}

// Preact, and short forms of the most frequent elements. Strings always become text nodes.

import { h, render } from 'preact';

export { h, render };
export { useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';

/** @typedef {import('preact').ComponentChildren} Child */

/** @type {(tag: string) => (classes: string, ...children: Child[]) => Child} */
const element = (tag) => (classes, ...children) => h(tag, { class: classes || null }, ...children);

export const [div, span, p] = ['div', 'span', 'p'].map(element);

/** @param {string} url @param {string} name The name of the file. */
export function download(url, name) {
  Object.assign(document.createElement('a'), { href: url, download: name }).click();
}

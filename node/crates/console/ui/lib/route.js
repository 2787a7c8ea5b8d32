// The state of a view is in the URL: `#/PAGE?NAME=VALUE`.

import { loginId } from './api.js';
import { useLayoutEffect, useState } from './dom.js';

/** @typedef {Record<string, string | undefined>} Params */
/** @typedef {{ session: import('../../api.js').Session, params: Params }} PageProps */

function current() {
  const [, page = '', query = ''] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { page, params: /** @type {Params} */ (Object.fromEntries(new URLSearchParams(query))) };
}

/** Empty parameters are left out. @param {string} page @param {Params} params */
export function href(page, params = {}) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) if (value) query.set(name, value);
  return `#/${page}${query.size ? '?' : ''}${String(query).replaceAll('%2F', '/')}`;
}

/** The current URL with other parameters. @param {Params} changes */
export function hrefWith(changes) {
  const { page, params } = current();
  return href(page, { ...params, ...changes });
}

/** @param {string} key */
export function keyHref(key) {
  return href('keys', { prefix: key.slice(0, key.lastIndexOf('/') + 1), key });
}

/**
 * A page cannot delete entries of the tab's history, and their URLs have keys and search texts. So
 * each entry records the login that has shown it, and loses its URL when another one returns to it.
 */
export function markEntry() {
  if (!history.state) history.replaceState(loginId, '');
}

function enter() {
  if (history.state && history.state !== loginId) history.replaceState(null, '', location.pathname);
  return current();
}

export function useRoute() {
  const [route, setRoute] = useState(enter);
  useLayoutEffect(() => addEventListener('hashchange', () => setRoute(enter())), []);
  return route;
}

// The state of a view is in the URL: `#/PAGE?NAME=VALUE`.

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

export function useRoute() {
  const [route, setRoute] = useState(current);
  useLayoutEffect(() => addEventListener('hashchange', () => setRoute(current())), []);
  return route;
}

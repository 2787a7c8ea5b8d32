import { h } from '../lib/dom.js';

const CIRCLE = 'M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18z';
const PATHS = {
  logo: 'M7 7.5h4M7 12h7M7 16.5h10',
  overview: 'M3 12h4l3-8 4 16 3-8h4',
  keys: 'M8 11.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9zM11.5 12.5 20 4M17 7l3 3',
  history: 'M3.5 14A8.7 8.7 0 1 0 4 8.5M3.5 4v4.5H8M12 8v4l3 2',
  live: 'M13 3 5 14h6l-1 7 9-11h-6z',
  leases: 'M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3',
  clients: 'M12 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8zM4 21a8 6 0 0 1 16 0',
  operations: 'M4 7h9M17 7h3M4 17h3M11 17h9M13 4h4v6h-4zM7 14h4v6H7z',
  prefix: 'M3 5h6l2 3h10v11H3z',
  value: 'M6 3h8l5 5v13H6zM14 3v5h5',
  good: `${CIRCLE}M8 12l3 3 5-6`,
  info: `${CIRCLE}M12 11v5M12 8h0`,
  warning: 'M12 4 2.5 20h19zM12 10v4M12 17h0',
  critical: `${CIRCLE}M12 8v5M12 16h0`,
  search: 'M11 4a7 7 0 1 0 0 14 7 7 0 0 0 0-14zM16 16l5 5',
  add: 'M12 5v14M5 12h14',
  edit: 'M4 20l1-5L16 4l4 4L9 19zM14 6l4 4',
  delete: 'M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13',
  download: 'M12 4v11M7 11l5 5 5-5M5 20h14',
  refresh: 'M20 14a8.2 8.2 0 1 1-.5-5.5M20 4v5h-5',
  pause: 'M8 5v14M16 5v14',
  resume: 'M7 5v14l12-7z',
  close: 'M6 6l12 12M18 6 6 18',
  theme: 'M20 14.5A8.5 8.5 0 1 1 9.5 4 7 7 0 0 0 20 14.5z',
  exit: 'M10 4H5v16h5M10 12h10M16 8l4 4-4 4',
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export function icon(name) {
  return h('svg', { class: `icon icon-${name}`, viewBox: '0 0 24 24', 'aria-hidden': true },
    h('path', { d: PATHS[name] }));
}

// Loads the session, and shows the page that the URL names.

import { failure } from './components/display.js';
import { PAGES, shell } from './components/shell.js';
import { watchLogin } from './lib/api.js';
import { h, render, useLayoutEffect } from './lib/dom.js';
import { useCall } from './lib/requests.js';
import { markEntry, useRoute } from './lib/route.js';
import clients from './pages/clients.js';
import history from './pages/history.js';
import keys from './pages/keys.js';
import leases from './pages/leases.js';
import live from './pages/live.js';
import login from './pages/login.js';
import operations from './pages/operations.js';
import overview from './pages/overview.js';

const SESSION_INTERVAL_MS = 2000;
const VIEWS = { overview, keys, history, live, leases, clients, operations };

function App() {
  const { page, params } = useRoute();
  const [name, title] = PAGES.find(([name]) => name === page) ?? PAGES[0];
  const { data: session, error } = useCall('session', {}, SESSION_INTERVAL_MS);
  useLayoutEffect(() => session && markEntry());
  useLayoutEffect(() => {
    document.title = `${title} · ${session?.member ?? 'console'} · revd`;
  }, [title, session?.member]);
  useLayoutEffect(() => {
    scrollTo(0, 0);
    document.querySelector('main')?.focus({ preventScroll: true });
  }, [name]);

  if (!session) {
    return h('main', { class: 'start' },
      error?.kind === 'login' ? h(login, null) : error && failure(error));
  }
  return shell(name, session, error, h(VIEWS[name], { session, params }));
}

watchLogin();
document.documentElement.dataset.theme = localStorage.getItem('revd-theme') ?? '';
render(h(App, null), /** @type {HTMLElement} */ (document.getElementById('app')));

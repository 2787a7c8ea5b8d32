// Loads the session and the page that the URL names.

import { button } from './components/controls.js';
import { failure, loading, notice } from './components/display.js';
import { PAGES, shell } from './components/shell.js';
import { h, render, useLayoutEffect, useState } from './lib/dom.js';
import { useCall, useLoad } from './lib/requests.js';
import { useRoute } from './lib/route.js';

const SESSION_INTERVAL_MS = 2000;

/** A browser never retries a module that has failed to load. */
function loadFailure() {
  return notice('critical', 'A part of the console could not be loaded from the member. ',
    button('Reload', () => location.reload()));
}

/** @param {string | null} name */
function usePage(name) {
  const { data, error } = useLoad(name, () => import(`./pages/${name}.js`));
  return (/** @type {object} */ props) => {
    if (error) return loadFailure();
    return data ? h(data.default, props) : loading();
  };
}

function App() {
  const { page, params } = useRoute();
  const [name, title] = PAGES.find(([name]) => name === page) ?? PAGES[0];
  const { data: session, error } = useCall('session', {}, SESSION_INTERVAL_MS);
  const needsLogin = error?.kind === 'login';
  const content = usePage(name);
  const login = usePage(needsLogin ? 'login' : null);
  // Buttons load their dialogs on demand.
  const [hasFailed, setFailed] = useState(false);
  useLayoutEffect(() => addEventListener('unhandledrejection', () => setFailed(true)), []);
  useLayoutEffect(() => {
    document.title = `${title} · ${session?.member ?? 'console'} · revd`;
  }, [title, session?.member]);
  useLayoutEffect(() => {
    scrollTo(0, 0);
    document.querySelector('main')?.focus({ preventScroll: true });
  }, [name]);

  if (!session) {
    return h('main', { class: 'start' }, needsLogin ? login({}) : error && failure(error));
  }
  // The page stays when a token expires, because it can hold an unsaved edit.
  return shell(name, session, error,
    hasFailed && loadFailure(),
    content({ key: session.user, session, params }),
    needsLogin && login({ hasExpired: true }));
}

render(h(App, null), /** @type {HTMLElement} */ (document.getElementById('app')));

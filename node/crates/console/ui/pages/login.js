import { button, field, form } from '../components/controls.js';
import { Modal } from '../components/dialog.js';
import { failure, heading } from '../components/display.js';
import { brand } from '../components/shell.js';
import { logIn } from '../lib/api.js';
import { div, h, useLayoutEffect } from '../lib/dom.js';
import { refresh, useAction } from '../lib/requests.js';

/** @param {{ hasExpired?: boolean }} props */
export default function Login({ hasExpired }) {
  const { isBusy, error, run } = useAction();
  useLayoutEffect(() => document.getElementById('user')?.focus(), []);
  const content = form('stack login',
    ({ user, password }) => run(() => logIn(user, password).then(refresh)),
    field('User', 'user', '', { id: 'user', required: true, autocomplete: 'username' }),
    field('Password', 'password', '', { type: 'password', autocomplete: 'current-password' }),
    error && failure(error),
    button('Log in', null, { kind: 'primary', denial: isBusy && 'In progress' }));
  if (hasExpired) return h(Modal, { title: 'Log in again to continue' }, content);
  return [brand(), div('card stack', heading('Log in', 'Use a user of this cluster.'), content)];
}

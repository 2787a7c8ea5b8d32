import { button, field, form } from '../components/controls.js';
import { failure, heading } from '../components/display.js';
import { brand } from '../components/shell.js';
import { logIn } from '../lib/api.js';
import { div, useLayoutEffect } from '../lib/dom.js';
import { useAction } from '../lib/requests.js';

export default function Login() {
  const { isBusy, error, run } = useAction();
  useLayoutEffect(() => document.getElementById('user')?.focus(), []);
  const content = form('stack login',
    ({ user, password }) => run(() => logIn(user, password)),
    field('User', 'user', '', { id: 'user', required: true, autocomplete: 'username' }),
    field('Password', 'password', '', { type: 'password', autocomplete: 'current-password' }),
    error && failure(error),
    button('Log in', null, { kind: 'primary', denial: isBusy && 'In progress' }));
  return [brand(), div('card stack', heading('Log in', 'Use a user of this cluster.'), content)];
}

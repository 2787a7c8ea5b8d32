// The libraries in assets/vendor that define global variables.
interface Window {
  preact: typeof import('preact');
  preactHooks: typeof import('preact/hooks');
  Diff: typeof import('diff');
}

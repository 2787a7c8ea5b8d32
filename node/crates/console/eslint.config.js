import js from '@eslint/js';

export default [
  { ignores: ['assets'] },
  js.configs.recommended,
  {
    rules: {
      // TypeScript checks this, and knows the global variables.
      'no-undef': 'off',
      eqeqeq: 'error',
      'prefer-const': 'error',
      'max-len': ['error', 100],
      'max-lines-per-function': ['error', 70],
      'no-restricted-syntax': ['error', {
        selector: 'Identifier[name=/(inner|outer|Adjacent)HTML$/i]',
        message: 'Keys and values must stay text.',
      }],
    },
  },
];

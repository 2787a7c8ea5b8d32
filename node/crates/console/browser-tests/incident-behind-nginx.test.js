// Runs the incidents again, with authentication and behind a load balancer.

import { mode } from './fixtures/suite.js';

Object.assign(mode, { hasUsers: true, hasProxy: true });
await import('./incident.test.js');

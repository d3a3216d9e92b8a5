// Makes a process yield the CPU to the other tests: `node --import=./scripts/tests/low-priority.mjs`.

import { getPriority, setPriority } from 'node:os';

setPriority(Math.max(getPriority(), 15));

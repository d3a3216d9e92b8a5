#!/usr/bin/env node
// @ts-check
// The command of the npm package that kubectl runs for `kubectl lbd`.

import { launch } from './launch.js';

launch('kubectl-lbd');

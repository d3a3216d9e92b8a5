#!/usr/bin/env node
// @ts-check
// The command `lbd` of the npm package.

import { launch } from './launch.js';

await launch('lbd');

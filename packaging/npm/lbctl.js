#!/usr/bin/env node
// @ts-check
// The command `lbctl` of the npm package.

import { launch } from './launch.js';

launch('lbctl');

// Exits with 0 if node_modules has the packages of package-lock.json, according to the record that npm keeps there.
import { existsSync, readFileSync } from 'node:fs';

const RECORD = 'node_modules/.package-lock.json';

const packagesOf = (file) => JSON.parse(readFileSync(file, 'utf8')).packages;
const { '': _project, ...locked } = packagesOf('package-lock.json');
const installed = existsSync(RECORD) ? packagesOf(RECORD) : {};

// Optional packages are those for other platforms.
const isInOrder = ([path, { integrity, optional }]) =>
  path in installed ? installed[path].integrity === integrity && existsSync(path) : optional === true;
process.exitCode = Object.entries(locked).every(isInOrder) ? 0 : 1;

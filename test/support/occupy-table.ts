/** Owns an empty IPv4 nftables table with the name of one of lbd's, so that the kernel rejects lbd's rules for it. Runs until it is killed. */

import assert from 'node:assert/strict';
import { TableDefinition } from '../../src/nft/definition.ts';
import { NO_STORE, TableSocket } from '../../src/nft/io/table-socket.ts';

const table = new TableDefinition(process.argv[2] ?? '', ['v4'], () => ({ chains: {} }));
const socket = new TableSocket(NO_STORE);
assert.equal(await socket.change(table.replace(undefined)), undefined);
console.log('occupied');
setInterval(() => socket, 60_000);

import { execFileSync } from 'node:child_process';
import type { IfIndex } from '../../../src/iface/types.ts';
import { NetfilterSocket } from '../../../src/nft/io/netfilter-socket.ts';
import { sampleTables } from '../../support/nft-samples.ts';

/** Prints `nft list ruleset` of a host that has all of lbd's tables. Run it on a host of a lab, with the name of a NIC to create. */

const nic = { name: process.argv[2] ?? '', ifIndex: 200 as IfIndex };
execFileSync('ip', ['link', 'add', nic.name, 'index', String(nic.ifIndex), 'type', 'bridge']);
const socket = NetfilterSocket.open();
const failure = await socket.change(sampleTables([nic]));
if (failure !== undefined) throw new Error(failure);
// The machines have no /etc/protocols.
execFileSync('nft', ['--numeric-protocol', 'list', 'ruleset'], { stdio: 'inherit' });
await socket.close();

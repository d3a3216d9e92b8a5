/** Runs the stand-in for NetBox on a lab host: `netbox-program.ts IP`. Prints its URL. Each line of input is the token from then on. */

import { createInterface } from 'node:readline';
import { NetBoxServer } from '../../support/stand-ins/netbox.ts';

const server = new NetBoxServer();
console.log(await server.listen(process.argv[2]));
for await (const token of createInterface({ input: process.stdin })) server.authorization = `Token ${token}`;

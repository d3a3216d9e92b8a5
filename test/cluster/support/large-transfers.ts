import type { LabHost } from '../../support/lab/lab-host.ts';
import { TIMEOUT_MS } from '../../support/wait.ts';

/** Sends an app more than fits into one packet of a tunnel. That works only if the node's ICMP errors reach the client. */

/** The ports of an app's Service for these transfers. */
export const TRANSFER_PORTS = [
  { name: 'http', port: 80 },
  { name: 'echo', port: 7, protocol: 'UDP' },
];

/** The first datagram of each size may be lost to path MTU discovery. One size fills the client's MTU, the other needs fragments. */
const DATAGRAMS = `const vip = process.argv[1];
const socket = require('node:dgram').createSocket(vip.includes(':') ? 'udp6' : 'udp4');
const missing = new Set([vip.includes(':') ? 1452 : 1472, 4000]);
socket.on('message', ({ length }) => missing.delete(length) && missing.size === 0 && process.exit());
setInterval(() => socket.send(Buffer.alloc([...missing][0]), 7, vip), 50)`;

/** Uploads a file and downloads it again, and has datagrams echoed. Throws if data is lost or changed. */
export async function transferLargeData(client: LabHost, vip: string): Promise<void> {
  const url = `http://${vip.includes(':') ? `[${vip}]` : vip}/files/large`;
  const forgetPathMtu = 'ip -4 route flush cache; ip -6 route flush cache';
  const script = `file=$(mktemp); trap 'rm "$file"' EXIT
    head -c 2M /dev/urandom >"$file"
    ${forgetPathMtu}
    curl -sSf -T "$file" ${url} --next -sSf ${url} | cmp - "$file"
    ${forgetPathMtu}`;
  await client.run(['bash', '-eo', 'pipefail', '-c', script], { timeoutMs: TIMEOUT_MS });
  await client.run([process.execPath, '-e', DATAGRAMS, vip], { timeoutMs: TIMEOUT_MS });
}

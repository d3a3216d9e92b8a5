import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { after, before, describe, test } from 'node:test';
import { SpreadDriver } from '../../../src/features/spread/io/spread-driver.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { TIMEOUT_MS } from '../../support/wait.ts';
import { enterOwnNamespace, ipBatch, run, SKIP, startOtherHost } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const PORT = 6443;
const FAMILIES = [
  { name: 'IPv4', match: 'ip', prefix: '10.0.0.', length: 24 },
  { name: 'IPv6', match: 'ip6', prefix: 'fd00::', length: 64 },
] as const;
const [HERE, ALLOWED, DENIED, OTHER_SERVER, VIP] = [1, 2, 3, 4, 100];

/** How long a client waits that should not get through. On a host without the VIP, the firewall's reset has the wrong source. */
const DENIED_MS = 1_000;

/** Prints what the server sends, or `denied`. */
const CLIENT = `
import socket, sys
try: print(socket.create_connection((sys.argv[1], ${PORT}), int(sys.argv[3]) / 1000, (sys.argv[2], 0)).recv(99).decode(), end='')
except OSError: print('denied', end='')`;

describe('the firewall decides about an [[address]] with spread as it does without', {
  skip: SKIP,
}, async () => {
  const driver = new SpreadDriver({ descriptor: undefined, keep: () => {}, drop: () => {} });
  const server = createServer((socket) => socket.end(socket.remoteAddress?.replace('::ffff:', '') ?? ''));
  const clients = await startOtherHost();

  before(async () => {
    ipBatch(['link set lo up', `link add eth0 up type veth peer eth0 netns ${clients.pid}`]);
    clients.ip('link set eth0 up');
    for (const { prefix, length } of FAMILIES) {
      ipBatch([`addr add ${prefix}${HERE}/${length} dev eth0 nodad`]);
      for (const own of [ALLOWED, DENIED]) clients.ip(`addr add ${prefix}${own}/${length} dev eth0 nodad`);
      // As the owner passes packets on to a host without the VIP.
      clients.ip(`route add ${prefix}${VIP} via ${prefix}${HERE}`);
    }
    // The first three rules are firewalld's, and the fourth is ufw's. A CNI masquerades whatever it takes for a pod.
    const allowed = FAMILIES.map(
      ({ match, prefix }) => `${match} saddr ${prefix}${ALLOWED} iifname eth0 accept`,
    );
    run(
      'nft',
      `table inet host {
        chain input { type filter hook input priority 10; ct state established,related accept; ct status dnat accept; iifname lo accept
          fib daddr type != { local, multicast } drop; ${allowed.join('; ')}; tcp dport ${PORT} reject with tcp reset; }
        chain postrouting { type nat hook postrouting priority 100; tcp dport ${PORT} masquerade; }
      }`,
    );
    await once(server.listen(PORT, '::'), 'listening');
  });
  after(async () => {
    server.close();
    await driver.close();
  });

  /** Not with `clients.run()`, which would block the server. */
  function connect(to: string, from: string, timeoutMs = TIMEOUT_MS): Promise<string> {
    const command = ['-t', String(clients.pid), '-n', 'python3', '-c', CLIENT, to, from, String(timeoutMs)];
    return new Promise((resolve, reject) => {
      execFile('nsenter', command, (error, stdout) => (error === null ? resolve(stdout) : reject(error)));
    });
  }

  for (const { name, match, prefix, length } of FAMILIES) {
    const at = (last: number) => `${prefix}${last}` as Ip;
    const serveBy = async (last: number) =>
      assert.equal(
        await driver.updateServers([{ ip: at(VIP), port: PORT, localIp: at(HERE), server: at(last) }]),
        undefined,
      );
    const outcomes = async () => [
      await connect(at(VIP), at(ALLOWED)),
      await connect(at(VIP), at(DENIED), DENIED_MS),
    ];

    test(`${name}: on a host with a share, and on the owner; the server sees the client's address`, async () => {
      await serveBy(HERE);
      assert.deepEqual(await outcomes(), [at(ALLOWED), 'denied']);
      ipBatch([`addr add ${at(VIP)}/${length} dev eth0 nodad`]);
      assert.deepEqual(await outcomes(), [at(ALLOWED), 'denied']);
    });

    test(`${name}: the owner's firewall sees the VIP`, async () => {
      run(
        'nft',
        `table inet vip { chain input { type filter hook input priority 20; ${match} daddr ${at(VIP)} reject with tcp reset; }; }`,
      );
      assert.equal(await connect(at(VIP), at(ALLOWED)), 'denied');
      run('nft', 'delete table inet vip');
    });

    test(`${name}: while connections go to the server of another host`, async () => {
      await serveBy(OTHER_SERVER);
      assert.equal(await connect(at(VIP), at(DENIED), DENIED_MS), 'denied');
    });
  }
});

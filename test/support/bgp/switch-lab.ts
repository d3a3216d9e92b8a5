import { Cluster } from '../cluster.ts';
import type { LabHost } from '../lab/lab-host.ts';
import { favoured } from '../lab/lab-process.ts';
import { PATIENT_HOLD, ROUTER_SYSCTLS, type RouterKind, Witness } from './bgp-witness.ts';

/** Hosts on which an old BGP speaker advertises a routed VIP, a router with ECMP, and a client behind it. */

export const VIP = '203.0.113.1';

/**
 * Advertises the VIP from AS 64512, without a hold timer. Like MetalLB's native speaker, it reconnects at once, and then after 1 s, 2 s
 * and so on. Arguments: the router, its own address, and `graceful` to offer graceful restart.
 */
const OLD_SPEAKER = `const [, router, own, mode] = process.argv;
  const octets = (ip) => ip.split('.').map(Number);
  const sized = (...bytes) => [bytes.length, ...bytes];
  const frame = (type, ...body) => Buffer.from([...Buffer.alloc(16, 255), 0, 19 + body.length, type, ...body]);
  const restart = mode === 'graceful' ? [64, ...sized(0, 120, 0, 1, 1, 128)] : [];
  const open = frame(1, 4, 252, 0, 0, 0, ...octets(own), ...sized(2, ...sized(1, ...sized(0, 1, 0, 1), ...restart)));
  const path = sized(64, 1, 1, 0, 64, 2, ...sized(2, 1, 252, 0), 64, 3, ...sized(...octets(own)));
  (function connect(delayMs) {
    const socket = require('node:net').connect(179, router, () => socket.write(open));
    socket.on('error', () => {}).on('close', () => setTimeout(connect, delayMs, 2 * delayMs || 1000));
    socket.once('data', (bytes) => {
      if (bytes[18] !== 1) return;
      delayMs = 0;
      socket.write(Buffer.concat([frame(4), frame(2, 0, 0, 0, ...path, 32, ...octets('${VIP}'))]));
      console.log('session');
    });
  })(0);`;

type SpeakerMode = 'plain' | 'graceful';

export function startOldSpeaker(host: LabHost, router: LabHost, mode: SpeakerMode = 'plain') {
  return host.spawn(favoured([process.execPath, '-e', OLD_SPEAKER, router.ip, host.ip, mode]));
}

export async function switchLab(hosts: number, kind: RouterKind = 'bird') {
  const cluster = await Cluster.start({
    hosts,
    others: ['router'],
    hostOptions: { router: { sysctls: ROUTER_SYSCTLS } },
    pool: [`${VIP}/32`],
    toml: '[kubernetes]\ncompat = ["metallb"]',
  });
  try {
    const router = await Witness.start(kind, cluster.lab.host('router'));
    // Without a covering route, the router would answer with ICMP errors while it has no next hop.
    await router.host.ipBatch(['route add blackhole 203.0.113.0/24']);
    await cluster.client.ipBatch([`route add ${VIP} via ${router.host.ip}`]);
    await cluster.createNodes();
    await cluster.setEndpoints('web', cluster.hosts);
    await cluster.lab.api.createService({ name: 'web' });
    const bgp = `[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "${router.host.ip}"\nasn = 64513\n${PATIENT_HOLD}\n`;
    return {
      cluster,
      router,
      startOld: (host: LabHost, mode?: SpeakerMode) => startOldSpeaker(host, router.host, mode),
      /** `peer`: more lines of `[[bgp.peer]]`. */
      startLbd: (host: LabHost, peer = '') =>
        cluster.startLbd(host, { toml: cluster.toml(host) + bgp + peer }),
      /** Resolves with the host's status once it has the VIP, and says that the old speaker has the session on all hosts. */
      untilWaiting: (host: LabHost) =>
        cluster
          .lbd(host)
          .waitForStatus(
            ({ services, addresses }) =>
              services[0]?.reason ===
                `another program has the BGP session on ${cluster.hosts.map(({ name }) => name).join(', ')}, and lbd cannot see its routes` &&
              addresses[0]?.state === 'held',
            { describe: `${host.name} to wait for the old speaker` },
          ),
      untilEstablished: (host: LabHost) =>
        cluster.lbd(host).waitForStatus(({ bgp }) => bgp?.peers[0]?.advertised.v4 === 1, {
          describe: `lbd on ${host.name} to advertise the VIP`,
        }),
      [Symbol.asyncDispose]: () => cluster.close(),
    };
  } catch (error) {
    await cluster.close();
    throw error;
  }
}

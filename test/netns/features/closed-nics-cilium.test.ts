import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findProblem, waitForNoProblem, waitForProblem } from '../../support/outcomes.ts';
import { ReturnPathLab } from '../../support/return-path-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { DMZ, dmzPool } from '../../support/vip-network-lab.ts';
import { waitFor } from '../../support/wait.ts';

const CODE = 'cilium-local-pods';
const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices';
const FAMILIES = [
  { ...DMZ.v4, ip: 'ip', addressType: 'IPv4', pod: '10.244.1.2' },
  { ...DMZ.v6, ip: 'ip6', addressType: 'IPv6', pod: 'fd24:1::2' },
];

/** Legacy host routing: netfilter sees only the pod's IP. A reply takes the default route, and gets its VIP and NIC as it leaves. */
const translation = (routerMac: string, hostMac: string) =>
  FAMILIES.map(
    ({ ip, vip, pod }) => `table netdev translate-${ip} {
  chain requests {
    type filter hook ingress device eth1 priority 0
    ${ip} daddr ${vip} tcp dport 80 ${ip} daddr set ${pod} tcp dport set 8080
  }
  chain replies {
    type filter hook egress device eth0 priority 0
    ${ip} saddr ${pod} tcp sport 8080 ${ip} saddr set ${vip} tcp sport set 80 ether daddr set ${routerMac} ether saddr set ${hostMac} fwd to eth1
  }
}`,
  ).join('\n');

/** Starts lbd on a node where Cilium replaces kube-proxy, and where the Service `web` has a pod. */
async function startNode(lab: ReturnPathLab): Promise<void> {
  const macs = [
    [lab.network.router, 'eth2'],
    [lab.h1, 'eth1'],
  ] as const;
  const [router, host] = await Promise.all(
    macs.map(
      async ([each, nic]) =>
        JSON.parse((await each.run(['ip', '-j', 'link', 'show', nic])).stdout)[0].address,
    ),
  );
  await lab.nft(`delete table inet firewalld\n${translation(router, host)}`);
  await lab.h1.ipBatch(['link add cilium_host type veth peer name cilium_net']);
  await lab.startLbd(dmzPool({ wire: 'separate' }));
  for (const { ip, addressType, pod } of FAMILIES) {
    await lab.network.cluster.lab.api.expect('POST', SLICES, {
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: { name: ip, labels: { 'kubernetes.io/service-name': 'web' } },
      addressType,
      endpoints: [{ addresses: [pod], nodeName: 'h1', conditions: { ready: true } }],
      ports: [{ protocol: 'TCP', port: 8080 }],
    });
  }
}

test("status reports requests that are dropped after Cilium's translation, and its remedies work", {
  skip: SKIP,
}, async () => {
  await using lab = await ReturnPathLab.start();
  const { network } = lab;
  const setRpFilter = (mode: number) => lab.sh(`echo ${mode} >/proc/sys/net/ipv4/conf/eth1/rp_filter`);
  await setRpFilter(2);
  await startNode(lab);
  await waitFor(async () => /fd24:1::2 \. tcp \. 8080/.test(await lab.sh('nft list ruleset')), {
    describe: 'the backends',
  });
  assert.equal(findProblem(await lab.lbd.status(), CODE), undefined, 'nothing is dropped yet');

  assert.deepEqual(await Promise.all(FAMILIES.map(({ vip }) => network.get(vip))), ['', '']);
  assert.equal((await lab.sh('nft list ruleset')).match(/to-backend {\s+counter packets [1-9]/g)?.length, 2);
  await waitForProblem(lab.lbd, CODE);

  await lab.h1.ipBatch(['addr add 192.0.2.11/24 dev eth1']);
  await lab.answers(['h1'], [network.remote]);
  await waitForNoProblem(lab.lbd, CODE);

  await setRpFilter(1);
  assert.equal(await network.get(DMZ.v4.vip), '');
  await waitForProblem(lab.lbd, CODE);
});

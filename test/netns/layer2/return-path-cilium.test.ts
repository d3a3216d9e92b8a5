import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addCiliumLink } from '../../support/cilium-lab.ts';
import { ReturnPathLab } from '../../support/return-path-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { ENVOY_MARK, startEnvoy } from '../../support/stand-ins/cilium/envoy.ts';
import { DMZ, dmzPool } from '../../support/vip-network-lab.ts';
import { waitFor } from '../../support/wait.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

const POOL = dmzPool({ wire: 'separate' });
const CONF = '/proc/sys/net/ipv4/conf';

const MARKING = `table inet marking {
  chain ingress {
    type filter hook ingress device eth1 priority 0
    tcp dport 80 meta mark set ${ENVOY_MARK}
  }
}`;

test("Cilium's transparent proxy serves a closed NIC under every rp_filter", { skip: SKIP }, async () => {
  await using lab = await ReturnPathLab.start();
  const answers = () => lab.answers(['proxy'], [lab.network.remote, lab.network.onLink]);
  const setRpFilter = (mode: number) =>
    lab.sh(`echo ${mode} | tee ${CONF}/all/rp_filter ${CONF}/eth1/rp_filter`);
  const prints = (command: string, text: string) =>
    waitFor(async () => (await lab.sh(command)).includes(text), { describe: `${text} from ${command}` });
  await startEnvoy(lab.h1);
  await lab.nft(`delete table inet firewalld\n${MARKING}`);
  await lab.startLbd(POOL);
  assert.doesNotMatch(await lab.sh('ip rule; nft list ruleset'), /^(8|10):|Cilium|backend/m);
  assert.equal(await lab.network.get(DMZ.v4.vip), '', "src_valid_mark breaks the proxy without lbd's rule");

  await addCiliumLink(lab.h1);
  for (const mode of [2, 0, 1]) {
    await setRpFilter(mode);
    await prints(`cat ${CONF}/eth1/src_valid_mark`, mode === 0 ? '0' : '1');
    await answers();
  }
  assert.deepEqual(await lab.leaks(), []);
  await assert.rejects(
    lab.sh(`ip route get ${DMZ.v4.vip} from ${lab.h2.ip} iif eth1 mark 0x200`),
    'the filter still drops a source that belongs on another NIC',
  );

  const labels = { 'service.kubernetes.io/service-proxy-name': 'cilium' };
  await lab.network.cluster.lab.api.patchService('web', { metadata: { labels } });
  await prints("nft list ruleset | grep -A2 'set many-ports'", DMZ.v6.vip);
  await answers();

  // The next process finds a value that is no longer needed, as after an upgrade.
  await lab.lbd.stop('SIGKILL');
  await setRpFilter(0);
  await lab.startLbd(POOL);
  await prints(`cat ${CONF}/eth1/src_valid_mark`, '0');
  await lab.lbd.stop('SIGINT');
  assert.deepEqual((await lab.sh('ip rule')).match(/^\d+/gm), ['0', '9', '32766', '32767']);
});

test("Cilium's route lookups for replies find the NIC of a VIP network", { skip: SKIP }, async () => {
  await using lab = await ReturnPathLab.start();
  // Unlike bpf_fib_lookup(), `ip route get` checks the source. So the filter is off, and the VIPs are those of another host.
  await lab.sh(`echo 0 | tee ${CONF}/*/rp_filter`);
  const nicsFor = (...lookups: readonly string[]) =>
    Promise.all(lookups.map(async (lookup) => /dev (\w+)/.exec(await lab.sh(`ip route get ${lookup}`))?.[1]));
  const replies = () =>
    nicsFor('198.51.100.77 from 203.0.113.29 iif eth1', '2001:db8:77::1 from 2001:db8:5::2f iif eth1');
  await lab.startLbd(POOL);
  assert.deepEqual(await replies(), ['eth0', 'eth0']);
  await addCiliumLink(lab.h1);
  await waitForEqual(replies, ['eth1', 'eth1'], 'the routes of replies');
  assert.deepEqual(
    await nicsFor(`${lab.h2.ip} from ${DMZ.v4.onLink} iif eth1`, `${lab.h2.ip} from ${DMZ.v4.vip}`),
    ['eth0', 'eth0'],
    'other packets still take specific routes',
  );
});

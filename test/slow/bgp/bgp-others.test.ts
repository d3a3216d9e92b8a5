import { after, before, describe, test } from 'node:test';
import { startSpeaker } from '../../support/bgp/bgp-lab.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { exabgpUpdates, NO_OTHER_ROUTING, RoutingDaemon } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

const ROUTES = ['203.0.113.9/32', '203.0.113.0/24', '2001:db8:5::9/128'];

/** A basic session with each of the less common daemons: routes of both families arrive and are withdrawn. */
describe('a session with', { skip: SKIP || NO_OTHER_ROUTING }, () => {
  let lab: Lab;
  let speaker: LabProcess;

  before(async () => {
    lab = await createLab({ hosts: { h1: {}, gobgpd: {}, exabgp: {} } });
    const [host, gobgpd, exabgp] = [lab.host('h1'), lab.host('gobgpd'), lab.host('exabgp')];
    await Promise.all([
      RoutingDaemon.startGobgpd(gobgpd, gobgpdConfig(gobgpd, host)),
      RoutingDaemon.startExabgp(exabgp, exabgpNeighbour(exabgp, host)),
    ]);
    const peers = [gobgpd, exabgp].map(({ name, ip }) => `[[peer]]\nname = "${name}"\naddress = "${ip}"`);
    speaker = await startSpeaker(host, gobgpd, `asn = 64512\n${peers.join('\n')}`);
  });
  after(() => lab?.close());

  function wait(describe: string, isSo: () => Promise<boolean>): Promise<boolean> {
    return waitFor(isSo, { describe });
  }

  test('gobgpd', async () => {
    const host = lab.host('gobgpd');
    const table = async () => {
      const families = ['ipv4', 'ipv6'].map((family) => host.run(['gobgp', 'global', 'rib', '-a', family]));
      return (await Promise.all(families)).map(({ stdout }) => stdout).join('\n');
    };
    speaker.write(`${JSON.stringify(ROUTES)}\n`);
    await wait('all routes at gobgpd', async () => {
      const text = await table();
      return ROUTES.every((route) => text.includes(route));
    });
    speaker.write('[]\n');
    await wait('no route at gobgpd', async () => {
      const text = await table();
      return !ROUTES.some((route) => text.includes(route));
    });
  });

  test('exabgp', async () => {
    const host = lab.host('exabgp');
    const told = async () => exabgpTable(await host.readFile(exabgpUpdates(host)));
    speaker.write(`${JSON.stringify(ROUTES)}\n`);
    await wait('all routes at exabgp', async () => {
      const table = await told();
      return ROUTES.every((route) => table.has(route));
    });
    speaker.write('[]\n');
    await wait('no route at exabgp', async () => (await told()).size === 0);
  });
});

type ExabgpUpdate = {
  readonly announce?: Readonly<
    Record<string, Readonly<Record<string, readonly { readonly nlri: string }[]>>>
  >;
  readonly withdraw?: Readonly<Record<string, readonly { readonly nlri: string }[]>>;
};

/** The prefixes that exabgp still has after all UPDATEs, applied in order. */
function exabgpTable(text: string): ReadonlySet<string> {
  const table = new Set<string>();
  for (const line of text.split('\n').slice(0, -1)) {
    const { neighbor } = JSON.parse(line) as {
      readonly neighbor?: { readonly message?: { readonly update?: ExabgpUpdate } };
    };
    const { announce = {}, withdraw = {} } = neighbor?.message?.update ?? {};
    for (const { nlri } of Object.values(withdraw).flat()) table.delete(nlri);
    for (const nextHops of Object.values(announce))
      for (const { nlri } of Object.values(nextHops).flat()) if (nlri !== undefined) table.add(nlri);
  }
  return table;
}

function gobgpdConfig({ ip }: LabHost, host: LabHost): string {
  const families = ['ipv4-unicast', 'ipv6-unicast'].map(
    (family) =>
      `  [[neighbors.afi-safis]]\n    [neighbors.afi-safis.config]\n      afi-safi-name = "${family}"`,
  );
  return `[global.config]
  as = 64513
  router-id = "${ip}"
[[neighbors]]
  [neighbors.config]
    neighbor-address = "${host.ip}"
    peer-as = 64512
  [neighbors.transport.config]
    passive-mode = true
${families.join('\n')}
`;
}

function exabgpNeighbour({ ip }: LabHost, host: LabHost): string {
  return `neighbor ${host.ip} {
  router-id ${ip}; local-address ${ip}; local-as 64513; peer-as 64512; passive true;
  family { ipv4 unicast; ipv6 unicast; }
  api { processes [ heard ]; receive { parsed; update; } }
}
`;
}

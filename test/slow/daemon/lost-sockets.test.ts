import assert from 'node:assert/strict';
import { test } from 'node:test';
import { listed } from '../../support/nft-listing.ts';
import { SKIP } from '../../support/scenario.ts';
import { SpreadLab } from '../../support/spread-lab.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { waitFor } from '../../support/wait.ts';

/** test/cluster/stored-sockets.test.ts has the real systemd. */

test('a host whose sockets systemd dropped leaves the search for connections before it restarts', {
  skip: SKIP,
}, async (context) => {
  ServiceManager.build();
  const lab = await SpreadLab.start();
  context.after(() => lab.close());
  const { cluster } = lab;
  const [lossy = assert.fail(), peer = assert.fail()] = await ServiceManager.startAll(cluster);
  const directory = `/run/lab/hosts/${lossy.host.name}`;
  const emptyStore = 'printf "MainPID=$PPID\\nNFileDescriptorStore=0\\nFileDescriptorStoreMax=128\\n"';
  const systemctl = `#!/bin/sh\nif [ "$1" = show ]; then ${emptyStore}; else cat ${directory}/jobs; fi\n`;
  await lossy.host.writeFile(`${directory}/bin/systemctl`, systemctl, 0o755);
  const { ip } = await cluster.serve({ name: 'web' });
  await lab.nodes.serve({ [ip]: 'Local' });
  await lab.untilSharedBy(ip, cluster.hosts.length);
  await waitFor(() => lossy.output.includes('sockets-not-stored'), { describe: 'the warning' });

  const untilAskedFirst = (isAsked: boolean) =>
    waitFor(
      async () => {
        const first = await listed(peer.host, 'map ip lbd-spread first-0');
        return first !== '' && first.includes(`: ${lossy.host.ip}`) === isAsked;
      },
      { describe: `the search to ${isAsked ? 'begin' : 'no longer begin'} with ${lossy.host.name}` },
    );
  await untilAskedFirst(true);
  // The next lbd waits, so that the peer knows only what the last one said.
  await lossy.host.run([
    'sh',
    '-ec',
    `mkfifo ${directory}/go; sed -i '1a read go <${directory}/go' ${directory}/lbd`,
  ]);
  const restarted = lossy.restart();
  await untilAskedFirst(false);
  await lossy.host.run(['sh', '-c', `echo >${directory}/go`]);
  await restarted;
  await untilAskedFirst(true);
});

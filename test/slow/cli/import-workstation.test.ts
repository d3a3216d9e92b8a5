/** Types the commands of "Run lbctl on a workstation" as an ordinary user. A chroot of the image stands in for Docker. */

import assert from 'node:assert/strict';
import { chmodSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { built, scratchDirectory, skipWithout } from '../../artifacts/support/built.ts';
import { IMAGE_TOOLS, unpackImage } from '../../artifacts/support/image.ts';
import { MANUAL_VERSION } from '../../artifacts/support/manual.ts';
import { Cluster } from '../../support/cluster.ts';

const PLATFORM = process.arch === 'arm64' ? 'arm64' : 'amd64';
const PAGE = readFileSync(join(import.meta.dirname, '../../../docs/import.md'), 'utf8');
const [, FROM_TARBALL = ''] = /^```sh\n(.*?)^```$/ms.exec(PAGE) ?? [];
const [IN_IMAGE = ''] = /\/release\/[\w/]+/.exec(PAGE) ?? [];
const AS_NOBODY = ['chroot', '--userspec=65534:65534'];

test('lbctl from the tarball and from the image reads a cluster without root', {
  skip: skipWithout(...IMAGE_TOOLS),
}, async (t) => {
  const scratch = scratchDirectory();
  t.after(scratch.remove);
  const [home, root] = [join(scratch.path, 'home'), join(scratch.path, 'image')];
  unpackImage(
    built('build-image.ts', ['--quick', '--version', MANUAL_VERSION, '--output', scratch.path]),
    PLATFORM,
    root,
  );
  mkdirSync(join(home, '.kube'), { recursive: true });
  chmodSync(scratch.path, 0o755);
  chmodSync(home, 0o777);
  const cluster = await Cluster.start({ hosts: 1 });
  t.after(() => cluster.close());
  const { lab, client } = cluster;
  const config = 'address-pools: [{name: lan, protocol: layer2, addresses: [10.77.0.80/29]}]';
  await lab.api.expect('POST', '/api/v1/namespaces', { metadata: { name: 'metallb-system' } });
  await lab.api.expect('POST', '/api/v1/namespaces/metallb-system/configmaps', {
    metadata: { name: 'config' },
    data: { config },
  });
  const kubeconfig = await lab.apiServer.kubeconfig('admin');
  writeFileSync(join(home, '.kube/config'), kubeconfig);

  const script = `cd; curl() { cp "../\${2##*/}" .; }
    ${FROM_TARBALL.replaceAll('amd64', PLATFORM)}
    rm -r lbd-*; .local/bin/lbctl import metallb --helm-values`;
  const { stdout } = await client.run([
    ...AS_NOBODY,
    '/',
    'env',
    '-u',
    'KUBECONFIG',
    `HOME=${home}`,
    'sh',
    '-ec',
    script,
  ]);
  assert.match(stdout, /addresses: \["10\.77\.0\.80\/29"\]/);

  writeFileSync(join(root, 'kubeconfig'), kubeconfig);
  const args = ['import', 'metallb', '--helm-values', '--kubeconfig', '/kubeconfig'];
  assert.equal((await client.run([...AS_NOBODY, root, IN_IMAGE, ...args])).stdout, stdout);
});

import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { createLab, type Lab } from '../support/lab/lab.ts';
import { filledCache } from './support/cache.ts';
import { Cgroups } from './support/cgroups.ts';
import { installPackage, uploadPackage } from './support/lbd.ts';
import { Node } from './support/node.ts';
import { nodeFiles } from './support/node-files.ts';
import { until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';

const TOML = `[kubernetes]
kubeconfig = "/etc/lbd/kubeconfig"
[firewall]
service_ports_only = true
[[pool]]
name = "default"
addresses = ["10.0.0.200-10.0.0.210"]
`;
const SERVICE = {
  apiVersion: 'v1',
  kind: 'Service',
  metadata: { name: 'web' },
  spec: { type: 'LoadBalancer', ports: [{ port: 80 }] },
};
/** Records lbd's queries when they are answered. */
const SYSTEMCTL = '#!/bin/sh\n/usr/bin/systemctl "$@" && echo "$*" >>/var/lib/lbd/queries\n';

/** One node without Kubernetes. SELinux cannot be enabled in a container, so a disabled store makes systemd drop the sockets. */
describe('the descriptor store of the real systemd', { skip: SKIP }, () => {
  let cgroups: Cgroups;
  let lab: Lab;
  let node: Node;

  before(async () => {
    cgroups = new Cgroups();
    lab = await createLab({
      segments: { lan: { v4: '10.0.0.0/24', v6: null } },
      hosts: { node1: {}, api: {} },
    });
    await lab.startApiServer('api');
    await lab.api.expect('POST', '/api/v1/namespaces/default/services', SERVICE);
    const host = lab.host('node1');
    node = await Node.install(host, nodeFiles(host, 'http://127.0.0.1'), {
      lab,
      cgroups,
      root: filledCache().root,
    });
    await uploadPackage([node], 'current');
    await installPackage(node);
    await node.writeFile('/etc/lbd.toml', TOML);
    await node.writeFile('/etc/lbd/kubeconfig', await lab.kubeconfig());
    await node.writeFile('/opt/spy/systemctl', SYSTEMCTL);
    await node.type('chmod -R a+rx /opt/spy; chown :lbd /etc/lbd/kubeconfig; chmod 640 /etc/lbd/kubeconfig');
  });
  after(async () => {
    // The test runner shows it if a test has failed.
    console.error(await node?.type('journalctl --no-pager -u lbd').catch(String));
    await lab?.close().finally(() => cgroups.remove());
  });

  async function startWith(max: number): Promise<void> {
    const settings = `[Service]\nFileDescriptorStoreMax=${max}\nEnvironment=PATH=/opt/spy:/usr/bin\n`;
    await node.writeFile('/etc/systemd/system/lbd.service.d/test.conf', settings);
    await node.type(
      'systemctl daemon-reload; systemctl stop lbd; rm -f /var/lib/lbd/queries; systemctl start lbd',
    );
  }

  async function loss(): Promise<string | undefined> {
    return (await node.status()).problems.find(({ code }) => code === 'sockets-not-stored')?.text;
  }

  test('a loss is reported in status and in the journal', async () => {
    await startWith(0);
    assert.match(
      await until('the problem', loss),
      /^systemd stored only 0 of \d .*FileDescriptorStoreMax=0$/,
    );
    await until('the warning', () => node.type('journalctl -u lbd | grep sockets-not-stored'));
  });

  test('the packaged limit raises no alarm', async () => {
    await startWith(128);
    await until('the query', () => node.type('grep NFileDescriptorStore /var/lib/lbd/queries'));
    assert.notEqual(await node.type('systemctl show --value -p NFileDescriptorStore lbd'), '0\n');
    assert.equal(await loss(), undefined);
    assert.equal(await node.type('grep -c NFileDescriptorStore /var/lib/lbd/queries'), '1\n');
  });
});

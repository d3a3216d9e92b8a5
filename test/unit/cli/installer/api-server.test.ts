import assert from 'node:assert/strict';
import { mkdirSync, utimesSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import {
  clusterServer,
  endpointServer,
  givenServer,
  serverIn,
} from '../../../../src/cli/installer/api-server.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';

const CLUSTER_IP = 'https://10.96.0.1:443';

test('the value apiServer may lack scheme and port, but must not need kube-proxy', () => {
  assert.equal(givenServer(' 10.0.0.10 ', CLUSTER_IP), 'https://10.0.0.10:6443');
  assert.equal(givenServer('https://kubernetes.example/', CLUSTER_IP), 'https://kubernetes.example');
  for (const text of ['https://10.96.0.1', 'kubernetes.default', 'https://kubernetes.default.svc:443'])
    assert.throws(() => givenServer(text, CLUSTER_IP), /without kube-proxy/);
  assert.throws(() => givenServer('http://10.0.0.10', CLUSTER_IP), /apiServer: expected a URL/);
});

test("the default is the server in kubelet's newest kubeconfig", (t) => {
  const root = temporaryDirectory(t);
  const write = (file: string, text: string, modifiedS: number) => {
    mkdirSync(dirname(join(root, file)), { recursive: true });
    writeFileSync(join(root, file), text);
    utimesSync(join(root, file), modifiedS, modifiedS);
  };
  const env = { KUBERNETES_SERVICE_HOST: '10.96.0.1', KUBERNETES_SERVICE_PORT: '443' };
  assert.equal(serverIn(root), undefined);
  assert.equal(clusterServer(env, root), CLUSTER_IP);
  write(
    '/etc/kubernetes/kubelet.conf',
    '# server: https://old\r\n  server: "https://[fd00::1]:6443/"\r\n',
    1,
  );
  assert.equal(serverIn(root), 'https://[fd00::1]:6443');
  write(
    '/var/lib/rancher/k3s/agent/kubelet.kubeconfig',
    '{"cluster":{"server":"https://127.0.0.1:6444"}}',
    2,
  );
  assert.equal(serverIn(root), 'https://127.0.0.1:6444');
  assert.equal(clusterServer(env, root), 'https://127.0.0.1:6444');
});

test('of several API servers, a host keeps its own while that exists', () => {
  const endpoints = ['fd00::1', 'fd00::2'].map((ip) => ({ addresses: [ip] }));
  const slice = { ports: [{ port: 6443 }], endpoints };
  assert.equal(endpointServer(slice, 'https://[fd00::2]:6443'), 'https://[fd00::2]:6443');
  assert.equal(endpointServer(slice, 'https://[fd00::3]:6443'), 'https://[fd00::1]:6443');
  assert.throws(() => endpointServer(undefined, undefined), /set the value apiServer/);
});

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addressToTrace, diagnoseEndpoints } from '../../../../src/cli/doctor/path.ts';
import type { Explanation } from '../../../../src/daemon/types.ts';
import { ip } from '../support/status-document.ts';

/** `lbctl doctor SERVICE` does not call healthy what lbd knows to be broken. */

type Service = Explanation['services'][number];

const [V4, V6] = [ip('192.0.2.10'), ip('2001:db8::10')];
const SERVICE: Service = {
  name: 'default/web',
  state: 'announced',
  addresses: [V4, V6],
  allocation: '',
  reason: undefined,
};

function endpoints(onH3: number, deadNodes?: Service['deadNodes']): string {
  const traffic = { ports: [], endpoints: 3, ready: 3, unreachable: [{ node: 'h3', ready: onH3 }] };
  const { findings } = diagnoseEndpoints([{ ...SERVICE, traffic, ...(deadNodes && { deadNodes }) }]);
  return findings.map(({ severity, text }) => `${severity}: ${text}`).join('\n');
}

test('diagnoseEndpoints() names a dead node, and says whether connections avoid it', () => {
  assert.equal(
    endpoints(1, { nodes: ['h3'] }),
    'warning: Kubernetes lists 3 ready endpoints for default/web, but h3 is dead: new connections through this host avoid those pods',
  );
  assert.match(
    endpoints(3, { nodes: ['h3'], reason: 'no other pod' }),
    /^error: .* still go there, because no other pod$/,
  );
});

test('diagnoseEndpoints() only warns about a node that no probe has found dead', () => {
  const expected = /^warning: .* gossip cannot reach h3, with 3 of them: those pods may be down$/;
  assert.match(endpoints(3), expected);
  assert.match(endpoints(3, { nodes: [], reason: 'kube-proxy runs in IPVS mode' }), expected);
});

test('addressToTrace() prefers the VIP with a problem', () => {
  const followed = (service: Partial<Service>, second: { readonly isUnadvertised?: true } = {}) => {
    const common = { pool: 'default', local: undefined, owner: undefined, members: [], obstacle: undefined };
    const addresses = [
      { ...common, ip: V4 },
      { ...common, ip: V6, ...second },
    ];
    return addressToTrace({
      version: 1,
      host: 'h1',
      gossips: true,
      services: [{ ...SERVICE, ...service }],
      addresses,
    })?.ip;
  };
  assert.equal(followed({}), V4);
  assert.equal(followed({ state: 'partial', reasons: { [V6]: 'no next hop' } }), V6);
  assert.equal(followed({}, { isUnadvertised: true }), V6);
});

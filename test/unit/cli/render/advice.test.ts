import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderExplanation } from '../../../../src/cli/render/render-explain.ts';
import { renderStatus } from '../../../../src/cli/render/render-status.ts';
import type { Explanation } from '../../../../src/daemon/types.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { ip, statusDocument } from '../support/status-document.ts';

/** The sentences that lbctl prints for JSON fields whose values the labs check. */

function explained(fields: Partial<Explanation>): string {
  return renderExplanation(
    { version: 1, host: 'h1', gossips: true, services: [], addresses: [], ...fields },
    plainPaint,
  );
}

function explainedService(fields: Partial<Explanation['services'][number]>): string {
  return explained({
    services: [
      {
        name: 'default/web',
        state: 'announced',
        addresses: [],
        allocation: '',
        reason: undefined,
        ...fields,
      },
    ],
  });
}

test('lbctl explain says that new connections avoid dead nodes, or why they do not', () => {
  assert.match(
    explainedService({ deadNodes: { nodes: ['h3'] } }),
    /dead nodes +new connections avoid the pods on h3$/m,
  );
  assert.match(
    explainedService({ deadNodes: { nodes: ['h3'], reason: 'the cause' } }),
    /dead nodes +the pods on h3 get new connections until Kubernetes removes them: the cause$/m,
  );
});

test('lbctl explain prints the command that removes a finalizer on its own line', () => {
  const finalizer = { reason: 'the cause', advice: 'Remove it', command: 'kubectl patch service web' };
  assert.match(
    explainedService({ finalizer }),
    /Note: the cause\. Remove it.*\n +kubectl patch service web$/m,
  );
});

test('lbctl explain says what a host waits for after a boot', () => {
  assert.equal(explained({ waitsFor: 'a connection' }), 'h1 has booted and is waiting for a connection\n');
});

test('lbctl explain names the previous owner, which still has the older connections', () => {
  const vip = {
    ip: ip('10.0.0.200'),
    pool: 'default',
    local: undefined,
    owner: undefined,
    members: [],
    obstacle: undefined,
    formerHost: 'h2',
  };
  assert.match(
    explained({ addresses: [vip] }),
    /previous +h2 +this host forwards connections that began there to it$/m,
  );
});

test('lbctl status says how to get a kubeconfig when there is none', () => {
  const kubernetes = { ...statusDocument().kubernetes, server: undefined, reachable: false };
  assert.match(
    renderStatus(statusDocument({ kubernetes }), plainPaint),
    /API server +no cluster yet: create a kubeconfig with "lbctl kubeconfig"$/m,
  );
});

import { before, test } from 'node:test';
import { compareWithPage } from '../../support/host-changes/compare.ts';
import { SITUATIONS } from '../../support/host-changes/situations.ts';
import { SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';

before(() => ServiceManager.build());

for (const [name, situation] of Object.entries(SITUATIONS))
  test(`the reference lists what lbd changes on a host with ${name}`, { skip: SKIP }, () =>
    compareWithPage(situation),
  );

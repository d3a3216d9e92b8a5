import { describe } from 'node:test';
import { IS_TEST_ALL } from '../../support/level.ts';
import { testMixedCluster } from '../../support/mixed-cluster.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';

describe('hosts of the released version and of this one', { skip: SKIP || NO_RELEASED }, () => {
  testMixedCluster({ binary: () => releasedBinary(), withFailovers: IS_TEST_ALL });
});

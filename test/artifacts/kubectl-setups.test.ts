/** The real kubectl confirms what test/unit/cli/workstation/kubeconfig.test.ts expects of the plugin. */

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { kubernetesProgram, missingPrograms } from '../support/kubernetes-programs.ts';
import { testWorkstations } from '../support/workstation-setups.ts';

const GET = ['get', '--raw', '/api/v1/namespaces/kube-system/configmaps/lbd-status'];

testWorkstations(
  'kubectl',
  (env) => promisify(execFile)(kubernetesProgram('kubectl'), GET, { env }),
  missingPrograms('kubectl'),
);

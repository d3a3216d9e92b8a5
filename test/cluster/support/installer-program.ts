/** Runs one step of the installer in its pod, without an API server: host.sh with a `HostCommand` in JSON, or else the readiness request. */

import { fetchReadiness } from '../../../src/cli/control-client.ts';
import { runOnHost } from '../../../src/cli/installer/host-script.ts';
import { HOST_SOCKET } from '../../../src/cli/installer/pod-state.ts';
import { explainNoResponse } from '../../../src/cli/installer/service-failure.ts';

const [command] = process.argv.slice(2);
const step =
  command === undefined
    ? fetchReadiness(HOST_SOCKET).catch(explainNoResponse)
    : runOnHost(JSON.parse(command));
step.then(
  (result) => console.log(JSON.stringify(result)),
  (error: Error) => console.log(error.message),
);

import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import type { Config } from '../../config/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { ownAddress } from '../../iface/host/own-address.ts';
import { LbdError } from '../../lib/errors.ts';
import { observeHost } from '../check/observe-host.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { printable } from '../render/text.ts';
import { type AccessOptions, askForAdmin, findAccess } from './access.ts';
import { askForPool } from './addresses.ts';
import { AGAIN, appendStep, type PresentConfig, readPresent } from './configuration.ts';
import { refuseSecondCluster } from './existing-cluster.ts';
import { askForFirewall } from './firewall.ts';
import { homeSubnet } from './free-addresses.ts';
import { askForGossip, findKeys } from './gossip.ts';
import { Questions } from './questions.ts';
import { checkStep, findService, requireRoot } from './service.ts';
import { type Findings, runSteps } from './steps.ts';

export type SetupOptions = AccessOptions & {
  readonly addresses?: string;
  readonly hostAddress?: string;
  readonly servicePortsOnly?: string;
  readonly yes: boolean;
  readonly dryRun: boolean;
};

/**
 * Implements `lbctl setup` on the first host: prompts for the settings, prints the equivalent commands, then runs the steps. Nothing
 * changes before the last answer. Existing state is kept, so running it again resumes after a failure.
 */
export async function setUp(options: SetupOptions, io: CliIo): Promise<number> {
  requireRoot();
  const present = readPresent(DEFAULT_CONFIG_FILE, io);
  if (present === undefined) return EXIT_FAILURE;
  const host = await hostOf(present.config);
  const questions = new Questions(io, options.yes);
  const findings = await find(present, host, options, questions, io);
  const changes = findings.flatMap(({ steps }) => steps);
  const service = await findService(present, changes.length > 0);
  for (const there of [...findings, service].flatMap((each) => each.present)) io.out(`${printable(there)}\n`);
  const steps = [...changes, checkStep(io, AGAIN), ...service.steps];
  if (steps.length > 1 || options.dryRun) {
    io.out('\nThese commands are equivalent to the remaining steps:\n\n');
    for (const { command } of steps) io.out(`${command}\n`);
    io.out('\n');
    if (options.dryRun) return EXIT_OK;
    if (!(await questions.confirm('Continue'))) {
      io.out('nothing was changed\n');
      return EXIT_FAILURE;
    }
  }
  if (!(await runSteps(steps, io))) return EXIT_FAILURE;
  if (service.steps.length > 0) io.out('to add another host, run "lbctl invite" on this host\n');
  return EXIT_OK;
}

export async function hostOf(config: Config): Promise<HostView> {
  const observed = await observeHost(config);
  if (typeof observed !== 'string') return observed.host;
  throw new LbdError('setup.no-host', `cannot list the NICs of this host: ${observed}`);
}

/** Runs all prompts, and returns the steps that they lead to. */
async function find(
  present: PresentConfig,
  host: HostView,
  options: SetupOptions,
  questions: Questions,
  io: CliIo,
): Promise<readonly Findings[]> {
  const { config, file } = present;
  const home = homeSubnet(host);
  const ownIp = home && ownAddress(host, home.nic, home.subnet.network);
  if (ownIp === undefined) {
    throw new LbdError(
      'setup.no-subnet',
      'expected a NIC that is up and has an address in a subnet, got none',
    );
  }
  const keys = findKeys(config, host, io);
  const admin = await askForAdmin(config, options, questions, io);
  await refuseSecondCluster({ config, adminKubeconfig: admin?.path, createsKey: keys.steps.length > 0 }, io);
  const access = await findAccess(config, admin, ownIp, options, questions, io);
  const there: string[] = [];
  const tables: string[] = [];
  const isNew = config.pools.length === 0 && config.kubernetes.configMap === undefined;
  if (config.pools.length > 0) {
    const pools = config.pools.map(({ name, addresses }) => `${name} (${addresses.join(', ')})`);
    there.push(`keeping the pools in ${file}: ${pools.join(', ')}`);
  } else if (config.kubernetes.configMap !== undefined)
    there.push(`${file} gets its pools from the ConfigMap ${config.kubernetes.configMap}`);
  else tables.push(await askForPool(config, host, options.addresses, questions, io));
  if (config.gossip !== undefined) there.push(`keeping [gossip] in ${file}`);
  else tables.unshift(await askForGossip(host, ownIp, options.hostAddress, questions));
  // Do not change the port filter of a configuration that already has VIPs, unless the flag was passed.
  if (config.servicePortsOnly !== undefined) there.push(`keeping service_ports_only in ${file}`);
  else if (isNew || options.servicePortsOnly !== undefined) {
    const firewall = await askForFirewall(options.servicePortsOnly, questions);
    if (firewall !== undefined) tables.push(firewall);
  }
  const steps = tables.length === 0 ? [] : [appendStep(present, tables.join('\n'), io)];
  return [access, keys, { present: there, steps }];
}

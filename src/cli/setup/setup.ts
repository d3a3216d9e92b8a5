import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import type { Config } from '../../config/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { sourceAddressFor } from '../../iface/host/own-address.ts';
import { LbdError } from '../../lib/errors.ts';
import { observeHost } from '../check/observe-host.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { printable } from '../render/text.ts';
import { type AccessOptions, planAccess, promptAdminKubeconfig } from './access.ts';
import { promptPool } from './addresses.ts';
import { appendStep, type ExistingConfig, RETRY_HINT, readConfig } from './configuration.ts';
import { refuseSecondCluster } from './existing-cluster.ts';
import { promptFirewall } from './firewall.ts';
import { primarySubnet } from './free-addresses.ts';
import { planKeys, promptGossip } from './gossip.ts';
import { Questions } from './questions.ts';
import { checkStep, planService, requireRoot } from './service.ts';
import { type PlannedSteps, runSteps } from './steps.ts';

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
  const existing = readConfig(DEFAULT_CONFIG_FILE, io);
  if (existing === undefined) return EXIT_FAILURE;
  const host = await readHostView(existing.config);
  const questions = new Questions(io, options.yes);
  const plans = await planSetup(existing, host, options, questions, io);
  const changes = plans.flatMap(({ steps }) => steps);
  const service = await planService(existing, changes.length > 0);
  for (const note of [...plans, service].flatMap((each) => each.existingNotes))
    io.out(`${printable(note)}\n`);
  const steps = [...changes, checkStep(io, RETRY_HINT), ...service.steps];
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

export async function readHostView(config: Config): Promise<HostView> {
  const observed = await observeHost(config);
  if (typeof observed !== 'string') return observed.host;
  throw new LbdError('setup.no-host', `cannot list the NICs of this host: ${observed}`);
}

async function planSetup(
  existing: ExistingConfig,
  host: HostView,
  options: SetupOptions,
  questions: Questions,
  io: CliIo,
): Promise<readonly PlannedSteps[]> {
  const { config, file } = existing;
  const primary = primarySubnet(host);
  const ownIp = primary && sourceAddressFor(host, primary.nic, primary.subnet.network);
  if (ownIp === undefined) {
    const message = 'expected a NIC that is up and has an address in a subnet, got none';
    throw new LbdError('setup.no-subnet', message);
  }
  const keys = planKeys(config, host, io);
  const admin = await promptAdminKubeconfig(config, options, questions, io);
  await refuseSecondCluster({ config, adminKubeconfig: admin?.path, createsKey: keys.steps.length > 0 }, io);
  const access = await planAccess(config, admin, ownIp, options, questions, io);
  const keptNotes: string[] = [];
  const tables: string[] = [];
  const isNew = config.pools.length === 0 && config.kubernetes.configMap === undefined;
  if (config.pools.length > 0) {
    const pools = config.pools.map(({ name, addresses }) => `${name} (${addresses.join(', ')})`);
    keptNotes.push(`keeping the pools in ${file}: ${pools.join(', ')}`);
  } else if (config.kubernetes.configMap !== undefined)
    keptNotes.push(`${file} gets its pools from the ConfigMap ${config.kubernetes.configMap}`);
  else tables.push(await promptPool(config, host, options.addresses, questions, io));
  if (config.gossip !== undefined) keptNotes.push(`keeping [gossip] in ${file}`);
  else tables.unshift(await promptGossip(host, ownIp, options.hostAddress, questions));
  // Ask about blocking host ports on VIPs only for a new configuration or if the flag was passed, so that existing VIPs keep working.
  if (config.servicePortsOnly !== undefined) keptNotes.push(`keeping service_ports_only in ${file}`);
  else if (isNew || options.servicePortsOnly !== undefined) {
    const firewall = await promptFirewall(options.servicePortsOnly, questions);
    if (firewall !== undefined) tables.push(firewall);
  }
  const steps = tables.length === 0 ? [] : [appendStep(existing, tables.join('\n'), io)];
  return [access, keys, { existingNotes: keptNotes, steps }];
}

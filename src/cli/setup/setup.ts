import { existsSync } from 'node:fs';
import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import type { Config } from '../../config/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { sourceAddressFor } from '../../iface/host/own-address.ts';
import { type Compat, predecessorOf } from '../../lib/compat.ts';
import { LbdError } from '../../lib/errors.ts';
import type { Ip } from '../../lib/ip.ts';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';
import { observeHost } from '../check/observe-host.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK, UsageError } from '../cli-io.ts';
import { printable } from '../render/text.ts';
import {
  type AccessOptions,
  availableAdminKubeconfig,
  hasWorkingKubeconfig,
  planAccess,
  promptAdminKubeconfig,
  withAdminApi,
} from './access.ts';
import { promptPool } from './addresses.ts';
import { type ConfigMapPlan, planConfigMap } from './config-map.ts';
import { addTablesStep, dropInStep, type ExistingConfig, RETRY_HINT, readConfig } from './configuration.ts';
import { refuseSecondCluster } from './existing-cluster.ts';
import { promptFirewall } from './firewall.ts';
import { primarySubnet } from './free-addresses.ts';
import { chooseGossipPort, planKeys, promptGossip } from './gossip.ts';
import { type Imported, MIGRATION_GUIDE, type OfferOptions, offerImport } from './import-offer.ts';
import { configuresLog, hasNoVips, LOG_TABLE } from './new-host.ts';
import { IMPORT_FILE, isImportPending, planAllocatorCheck } from './old-allocator.ts';
import { Questions } from './questions.ts';
import { checkStep, planService, requireRoot, requireUnit } from './service.ts';
import { type PlannedSteps, runSteps } from './steps.ts';
import { planWorkarounds, type WorkaroundOptions } from './workarounds.ts';

const NEXT_STEPS = `Next steps:
  lbctl invite                                          add another host
  kubectl create service loadbalancer web --tcp=80:80   give a Service a VIP
  lbctl status                                          see the VIPs and their hosts
`;

const CONFIG_MAP_TIP =
  'The pool goes into /etc/lbd.toml. To manage it with kubectl instead, use "lbctl setup --config-map".\n';

export type SetupOptions = AccessOptions &
  OfferOptions &
  WorkaroundOptions & {
    readonly hostAddress?: string;
    readonly servicePortsOnly?: string;
    readonly configMap: boolean;
    readonly dryRun: boolean;
  };

type SetupRun = {
  readonly existing: ExistingConfig;
  readonly host: HostView;
  readonly options: SetupOptions;
  readonly questions: Questions;
  readonly io: CliIo;
};

/** lbd replaces the load balancers in `compat`. */
type Migration = {
  readonly compat: Compat;
  readonly adminKubeconfig: string;
  /** Setup imports the load balancer, or resumes after that. Otherwise the migration may have ended long ago. */
  readonly isStarting: boolean;
  readonly imported?: Imported;
};

/**
 * Implements `lbctl setup` on the first host: prompts for the settings, prints the equivalent commands, then runs the steps. Nothing
 * changes before the last answer. Existing state is kept, so running it again resumes after a failure.
 */
export async function setUp(options: SetupOptions, io: CliIo): Promise<number> {
  if (options.addresses !== undefined && (options.import ?? 'no') !== 'no')
    throw new UsageError('--addresses cannot be used with --import, which provides the pools');
  await requireUnit(io, options.dryRun);
  requireRoot();
  const existing = readConfig(DEFAULT_CONFIG_FILE, io);
  if (existing === undefined) return EXIT_FAILURE;
  const host = await readHostView(existing.config);
  const questions = new Questions(io, options.yes);
  const { plans, migration, editCommand, adminKubeconfig } = await planSetup({
    existing,
    host,
    options,
    questions,
    io,
  });
  const workarounds = await planWorkarounds({ config: existing.config, host, adminKubeconfig }, options, io);
  const changes = plans.flatMap(({ steps }) => steps);
  const service = await planService(existing, changes.length > 0);
  for (const note of [...plans, service].flatMap((each) => each.existingNotes))
    io.out(`${printable(note)}\n`);
  const allocatorCheck =
    migration && service.steps.length > 0
      ? await planAllocatorCheck(migration.adminKubeconfig, migration.compat, migration.isStarting, io)
      : [];
  const predecessor = predecessorOf(existing.config.kubernetes.compat);
  if (migration === undefined && predecessor !== undefined && service.steps.length > 0)
    io.err(`warning: setup has not checked whether ${predecessor} still allocates VIPs\n`);
  const steps = [
    ...changes,
    ...workarounds,
    checkStep(io, RETRY_HINT, migration?.isStarting),
    ...allocatorCheck,
    ...service.steps,
  ];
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
  if (editCommand !== undefined) io.out(`\n${configMapText(existing.config, editCommand)}`);
  io.out(`\n${nextStepText(migration)}`);
  return EXIT_OK;
}

/** `before` is the configuration that setup found. If it had pools, so may the files of other hosts. */
function configMapText(before: Config, editCommand: string): string {
  const howToEdit = `To change the pools on all hosts, run: ${editCommand}\n`;
  if (before.pools.length === 0) return howToEdit;
  return `Run "lbctl setup --config-map" on every other host that has pools in its files.\n${howToEdit}`;
}

function nextStepText(migration: Migration | undefined): string {
  if (!migration?.isStarting) return NEXT_STEPS;
  return `next: run "lbctl invite" on this host, and add every node on which ${predecessorOf(migration.compat)} announces VIPs
"lbctl status --wait-for-switch" waits until all are ready for the switch: see ${MIGRATION_GUIDE}
`;
}

export async function readHostView(config: Config): Promise<HostView> {
  const observed = await observeHost(config);
  if (typeof observed !== 'string') return observed.host;
  throw new LbdError('setup.no-host', `cannot list the NICs of this host: ${observed}`);
}

async function planSetup(run: SetupRun) {
  const { existing, host, options, questions, io } = run;
  const { config } = existing;
  const primary = primarySubnet(host);
  const ownIp = primary && sourceAddressFor(host, primary.nic, primary.subnet.network);
  if (ownIp === undefined) {
    const message = 'expected a NIC that is up and has an address in a subnet, got none';
    throw new LbdError('setup.no-subnet', message);
  }
  const keys = planKeys(config, host, io);
  const createsKey = keys.steps.length > 0;
  const admin = (await hasWorkingKubeconfig(config))
    ? undefined
    : await promptAdminKubeconfig(options, questions, io);
  await refuseSecondCluster({ config, adminKubeconfig: admin?.path, createsKey }, io);
  const access = await planAccess(config, admin, ownIp, options, questions, io);
  const migration = await findMigration(run, admin?.path);
  const imported = migration?.imported;
  const shared = options.configMap ? await planSharedPools(run, admin?.path, migration) : undefined;
  const plans = [access, keys, await planConfig(run, ownIp, createsKey, imported)];
  return {
    plans: shared ? [shared.cluster, ...plans, shared.host] : plans,
    migration,
    editCommand: shared?.editCommand,
    adminKubeconfig: admin?.path,
  };
}

function planSharedPools(
  { existing, host, options, questions, io }: SetupRun,
  adminKubeconfig: string | undefined,
  migration: Migration | undefined,
): Promise<ConfigMapPlan> {
  return planConfigMap({
    existing,
    imported: migration?.imported && { file: IMPORT_FILE, text: migration.imported.text },
    adminKubeconfig,
    promptAdminKubeconfig: async () =>
      migration?.adminKubeconfig ?? (await promptAdminKubeconfig(options, questions, io)).path,
    promptPool: () => promptPool(existing.config, host, options.addresses, questions, io),
  });
}

/** `knownPath` is the admin kubeconfig, if setup has already prompted for it. lbd's own kubeconfig cannot read other load balancers. */
async function findMigration(
  { existing: { config, dropIns }, options, questions, io }: SetupRun,
  knownPath: string | undefined,
): Promise<Migration | undefined> {
  const { compat, loadBalancerClass } = config.kubernetes;
  const isStarting = compat.length > 0 && (await isImportPending(config, dropIns));
  const mayImport = isNew(config) && options.import !== 'no';
  const needsAdmin = isStarting || (mayImport && options.import !== undefined);
  // With its own class, lbd runs beside other load balancers.
  if (loadBalancerClass !== undefined && !needsAdmin) return undefined;
  const adminKubeconfig =
    knownPath ??
    (needsAdmin
      ? (await promptAdminKubeconfig(options, questions, io)).path
      : availableAdminKubeconfig(options, io));
  if (adminKubeconfig === undefined) return undefined;
  const imported =
    mayImport &&
    (await withAdminApi(adminKubeconfig, (api) => offerImport(api, config, options, questions, io)));
  if (imported) return { compat: [imported.name], adminKubeconfig, isStarting: true, imported };
  return compat.length === 0 ? undefined : { compat, adminKubeconfig, isStarting };
}

function isNew({ pools, kubernetes }: Config): boolean {
  return pools.length === 0 && kubernetes.configMap === undefined;
}

/** Plans the pools without `--config-map`: either notes about those that exist, or the table of a new one. */
async function planPools(
  { existing: { config, file, dropIns }, host, options, questions, io }: SetupRun,
  imported: Imported | undefined,
): Promise<{ keptNotes: string[]; tables: string[] }> {
  const keptNotes: string[] = [];
  const tables: string[] = [];
  if (config.pools.length > 0) {
    const pools = config.pools.map(({ name, addresses }) => `${name} (${addresses.join(', ')})`);
    keptNotes.push(
      `keeping the pools in ${dropIns.includes(IMPORT_FILE) ? IMPORT_FILE : file}: ${pools.join(', ')}`,
    );
    if (dropIns.includes(IMPORT_FILE))
      keptNotes.push('setup does not import again unless you delete that file');
  } else if (config.kubernetes.configMap !== undefined)
    keptNotes.push(`${file} gets its pools from the ConfigMap ${config.kubernetes.configMap}`);
  else if (imported === undefined) {
    if (io.prompt !== undefined && !options.yes) io.out(CONFIG_MAP_TIP);
    tables.push(await promptPool(config, host, options.addresses, questions, io));
  }
  return { keptNotes, tables };
}

async function planConfig(
  run: SetupRun,
  ownIp: Ip,
  createsKey: boolean,
  imported: Imported | undefined,
): Promise<PlannedSteps> {
  const { existing, host, options, questions, io } = run;
  const { config, file, dropIns } = existing;
  const { keptNotes, tables } = options.configMap
    ? { keptNotes: [], tables: [] }
    : await planPools(run, imported);
  if (config.gossip !== undefined) keptNotes.push(`keeping [gossip] in ${file}`);
  else {
    const table = await promptGossip(host, ownIp, options.hostAddress, questions);
    // An existing key may be a copy from other hosts, which would not find this one on another port.
    tables.unshift(createsKey || imported ? table + chooseGossipPort(imported?.usedPorts ?? [], io) : table);
  }
  // Ask about blocking host ports on VIPs only for a new configuration, or if the flag was passed.
  if (config.servicePortsOnly !== undefined) keptNotes.push(`keeping service_ports_only in ${file}`);
  else if (isNew(config) || options.servicePortsOnly !== undefined) {
    const firewall = await promptFirewall(options.servicePortsOnly, questions);
    if (firewall !== undefined) tables.push(firewall);
  }
  // Without a kubeconfig, lbd has not served the pools that were written by hand.
  const isNewHost =
    hasNoVips(config) || (config.addresses === undefined && !existsSync(config.kubernetes.kubeconfig));
  if (isNewHost && tables.length > 0 && ![file, ...dropIns].map(readOrEmpty).some(configuresLog))
    tables.push(LOG_TABLE);
  const steps = tables.length === 0 ? [] : [addTablesStep(existing, tables.join('\n'), io)];
  if (imported) steps.push(dropInStep(IMPORT_FILE, imported.text));
  return { existingNotes: keptNotes, steps };
}

import { Argument, InvalidArgumentError, Option } from 'commander';
import { DEFAULT_CONFIG_FILE, DEFAULT_INVITE_PORT, DEFAULT_KUBECONFIG } from '../config/defaults.ts';
import { COMPAT_PROJECTS } from '../lib/compat.ts';
import { type CliCommand, type JsonOption, type ListOptions, singleValueOption } from './cli-command.ts';
import { type CliIo, UsageError } from './cli-io.ts';
import type { EventsOptions } from './commands/events.ts';
import type { KubeconfigOptions } from './commands/kubeconfig.ts';
import type { NameKind } from './commands/names.ts';
import type { StatusOptions } from './commands/show.ts';
import type { UninstallOptions } from './commands/uninstall.ts';
import { addKeyCommands } from './definitions/keys.ts';
import { addAllocationCommands, addDrainCommands } from './definitions/maintenance.ts';
import type { ImportOptions } from './import/command.ts';
import type { ProjectName } from './import/projects.ts';
import type { InviteOptions } from './invite/invite.ts';
import {
  addCheckCommand,
  createProgram,
  exitWith,
  fileOption,
  OTHER_COMMANDS,
  runProgram,
} from './program.ts';
import type { SetupOptions } from './setup/setup.ts';
import { AS_LBCTL, NeedsHost, Source, withClusterOptions, withSshLine } from './source.ts';
import type { BundleOptions } from './support-bundle/support-bundle.ts';
import type { ClusterOptions } from './workstation/user-cluster.ts';

/** Registers a group of lbctl commands. `socket` returns the path of the control socket once the command line is parsed. */
type AddCommands = (program: CliCommand, io: CliIo, socket: () => string, source: Source) => void;

const COMMAND_GROUPS: Readonly<Record<string, readonly AddCommands[]>> = {
  'Set up hosts:': [addSetupCommands, addKubeconfigCommand, addImportCommand, addUninstallCommand],
  'Change the configuration:': [
    (program, io, _socket, source) => addCheckCommand(program, io, source),
    addConfigCommands,
  ],
  'Show the current state:': [addStatusCommands, addClusterCommands],
  'Troubleshoot:': [addTroubleshootingCommands, addSupportCommand],
  'Maintain hosts and VIPs:': [addDrainCommands, addAllocationCommands],
  'Manage the gossip key:': [addKeyCommands],
  [OTHER_COMMANDS]: [addOtherCommands],
};

export function lbctl(args: readonly string[], io: CliIo, invocation = AS_LBCTL): Promise<number> {
  const program = lbctlProgram(io, invocation);
  const source = new Source(program, io, invocation);
  return runProgram(program, args, io, (thrown) => withSshLine(thrown, args, source));
}

export function kubectlLbd(args: readonly string[], io: CliIo): Promise<number> {
  return lbctl(args, io, { ...AS_LBCTL, isPlugin: true });
}

/** Defines lbctl's commands, from which its man page is also generated. Most query the daemon's control socket. */
export function lbctlProgram(io: CliIo, invocation = AS_LBCTL): CliCommand {
  const program = createProgram(
    'lbctl',
    'Set up, inspect and maintain the lbd load balancer on this host.',
    io,
  );
  program.option(
    '-s, --socket <path>',
    'the control socket',
    io.env['LBD_SOCKET'] || invocation.defaultSocket,
  );
  const source = new Source(program, io, invocation);
  const socket = (): string => source.hostSocket();
  for (const [heading, adders] of Object.entries(COMMAND_GROUPS)) {
    program.commandsGroup(heading);
    for (const add of adders) add(program, io, socket, source);
  }
  return program;
}

const ADMIN_KUBECONFIG_OPTION = [
  '--admin-kubeconfig <file>',
  "an admin kubeconfig; default: kubectl's, or that of kubeadm, k3s, RKE2, k0s or MicroK8s",
] as const;

function addSetupCommands(program: CliCommand, io: CliIo): void {
  program
    .command('setup')
    .about(
      'configure this host and start lbd',
      'Run it as root on the first host. It prompts for each setting, and keeps what is already configured.',
      'It offers to import another load balancer, and exits with 1 before it starts lbd while that one still allocates VIPs.',
      'On a new host of a cluster that already runs lbd, it stops: use --join there.',
    )
    .example(
      'lbctl setup',
      'lbctl setup --yes --addresses 10.0.0.200-10.0.0.220',
      'lbctl setup --join 10.0.0.11',
    )
    .option(...ADMIN_KUBECONFIG_OPTION)
    .option('--server <url>', 'the API server URL, as all hosts reach it')
    .withList('--addresses <ranges>', 'the VIP ranges for Services, such as 10.0.0.200-10.0.0.220')
    .addOption(
      new Option('--import <project>', 'the load balancer in this cluster to import and replace').choices([
        ...COMPAT_PROJECTS,
        'no',
      ]),
    )
    .option(
      '--config-map',
      'keep the pools in the ConfigMap kube-system/lbd instead of in files; an existing ConfigMap is used as it is',
      false,
    )
    .option('--host-address <address>', "this host's IP, as other hosts reach it")
    .option('--service-ports-only <yes|no>', "block this host's own ports on VIPs")
    .option('--workarounds <yes|no>', 'write the file that k3s or MicroK8s needs to tolerate VIPs')
    .option('--keep-configuration <yes|no>', 'write a drop-in that keeps systemd-networkd from removing VIPs')
    .option('-y, --yes', 'accept the proposed answers without prompting', false)
    .option('--dry-run', 'print the equivalent commands and change nothing', false)
    .addOption(
      new Option(
        '--join <host>',
        'join the host that runs "lbctl invite"; - reads the output of "lbctl invite --print" from standard input',
      ).conflicts([
        'adminKubeconfig',
        'server',
        'addresses',
        'import',
        'configMap',
        'hostAddress',
        'servicePortsOnly',
        'dryRun',
      ]),
    )
    .action(async ({ join: host, ...options }: SetupOptions & { join?: string }) => {
      if (host === undefined) exitWith(await (await import('./setup/setup.ts')).setUp(options, io));
      else exitWith(await (await import('./invite/join.ts')).join(host, options, io));
    });
  program
    .command('invite')
    .about(
      'let more hosts join this cluster',
      'Prints a code for "lbctl setup --join HOST", and waits up to 10 minutes.',
      'Each host receives the configuration, its secrets and a kubeconfig. Exits with 1 unless all hosts have joined.',
    )
    .example('lbctl invite --hosts 2', 'lbctl invite --print | ssh edge-2 lbctl setup --join -')
    .option('--hosts <number>', 'how many hosts may join', integerParser(1, MAX_INVITED_HOSTS), 1)
    .option('--port <number>', 'the TCP port to listen on', integerParser(1, 65_535), DEFAULT_INVITE_PORT)
    .option(
      '--print',
      'print the configuration and secrets for "lbctl setup --join -" instead of waiting',
      false,
    )
    .action(async (options: InviteOptions) =>
      exitWith(await (await import('./invite/invite.ts')).invite(options, io)),
    );
}

function addKubeconfigCommand(program: CliCommand, io: CliIo): void {
  program
    .command('kubeconfig')
    .about(
      "create lbd's ServiceAccount, roles and kubeconfig",
      '"lbctl setup" does this for you. Running it again updates the roles and issues a new token.',
    )
    .example('lbctl kubeconfig --server https://10.0.0.11:6443')
    .option('--server <url>', 'the API server URL for lbd; default: the one in the admin kubeconfig')
    .addOption(
      singleValueOption(
        '--ca <file>',
        "the API server's CA in PEM; default: the one in the admin kubeconfig",
        io,
      ),
    )
    .option(...ADMIN_KUBECONFIG_OPTION)
    .option('--admin-context <name>', 'the context of the admin kubeconfig; default: the current one')
    .option('--lease-namespace <name>', 'the value of kubernetes.lease_namespace', 'kube-system')
    .option('--config-map <name>', 'the value of kubernetes.config_map', 'kube-system/lbd')
    .option('--egress', 'also grant permission to read Pods, which [egress] needs')
    .option('--token-lifetime <duration>', 'the lifetime of the token; lbd renews it halfway through', '720h')
    .option('-o, --output <file>', 'the file to write; - for standard output', DEFAULT_KUBECONFIG)
    .option('--no-verify', 'do not test the kubeconfig against the API server')
    .action(async (options: KubeconfigOptions) => {
      const { makeKubeconfig } = await import('./commands/kubeconfig.ts');
      await makeKubeconfig(options, io);
    });
}

function addImportCommand(program: CliCommand, io: CliIo): void {
  const projects = ['metallb', 'purelb', 'openelb', 'kube-vip', 'cilium'];
  program
    .command('import')
    .about(
      "convert another load balancer's configuration",
      'Prints a configuration for lbd, and lists the settings that have no equivalent.',
      'Without files, it reads the cluster with your kubeconfig, and previews what happens to each Service. It changes nothing.',
    )
    .example(
      'lbctl import metallb --helm-values',
      'lbctl import metallb metallb.yaml',
      'lbctl import cilium --config-map cilium.yaml',
    )
    .addArgument(new Argument('<project>', 'the load balancer to import from').choices(projects))
    .argument('[file...]', 'its resources in YAML or JSON, as kubectl prints them; - for standard input')
    .option('--config-map', 'print a ConfigMap for kubectl apply, which configures all hosts', false)
    .addOption(
      new Option('--helm-values', "print values for lbd's Helm chart").default(false).conflicts('configMap'),
    )
    .option('--kubeconfig <file>', 'the kubeconfig of the cluster; default: $KUBECONFIG, or ~/.kube/config')
    .option('--context <name>', 'the context of the kubeconfig; default: the current one')
    .action(async (project: ProjectName, files: readonly string[], options: ImportOptions) =>
      (await import('./import/command.ts')).runImport(project, files, options, io),
    );
}

function addUninstallCommand(program: CliCommand, io: CliIo): void {
  program
    .command('uninstall')
    .about(
      'remove what lbd created in the cluster',
      "Deletes lbd's ServiceAccount, roles, Lease, status ConfigMap and Events, and removes its VIPs and conditions from the Services' status.",
      'Stop lbd on all hosts first. It changes nothing on this host: remove the package afterwards.',
    )
    .example('lbctl uninstall --dry-run', 'lbctl uninstall')
    .option(...ADMIN_KUBECONFIG_OPTION)
    .option('--admin-context <name>', 'the context of the admin kubeconfig; default: the current one')
    .option('--keep-vips', 'leave the VIPs in the status, for a load balancer that takes them over', false)
    .option('--dry-run', 'list the changes and make none', false)
    .action(async (options: UninstallOptions) =>
      (await import('./commands/uninstall.ts')).uninstall(options, io),
    );
}

function addConfigCommands(program: CliCommand, io: CliIo, socket: () => string, source: Source): void {
  source
    .onlyOnHost(program.command('reload'))
    .about(
      'apply the configuration files to the running lbd',
      'Also reloads the gossip keys, and frees BGP sessions that are reserved for a program that is not connected. Reports whether the configuration was applied, unchanged or refused, and which changes need a restart.',
      'Prints the warnings of "lbctl check" that the change has caused, except those that need a health check, a DHCP server or an external IPAM.',
      'Exits with 1 if lbd refuses the configuration or the keys; it then keeps the previous ones.',
    )
    .example('lbctl reload')
    .withJson()
    .action(async ({ json }: JsonOption) =>
      exitWith(await (await import('./commands/reload.ts')).reloadConfig(socket(), json, io)),
    );
  const config = program
    .command('config')
    .about('show or validate the configuration')
    .example('lbctl config show');
  config
    .command('check')
    .about(
      'validate a configuration file and summarize it',
      '"lbctl check" also checks this host, the API server and the files that the configuration refers to.',
    )
    .example('lbctl config check lbd.toml')
    .argument('[file]', 'the configuration file', DEFAULT_CONFIG_FILE)
    .addOption(fileOption(io))
    .action(async (file: string, { file: proposed }: { file?: string }) => {
      const { checkFile } = await import('./check/check-file.ts');
      exitWith(await checkFile(file, proposed, io));
    });
  source
    .onlyOnHost(config.command('show'))
    .about('print the running configuration', 'Prints TOML, with the source line of each value.')
    .example('lbctl config show', 'lbctl config show --file lbd.toml')
    .option('-f, --file [file]', `read a file instead of querying lbd; default: ${DEFAULT_CONFIG_FILE}`)
    .withJson()
    .action(async ({ json, file }: JsonOption & { file?: string | true }) => {
      const { showConfig } = await import('./commands/show-config.ts');
      const path = file === true ? DEFAULT_CONFIG_FILE : file;
      exitWith(await showConfig(path === undefined ? { socket: socket() } : { file: path }, json, io));
    });
}

const workstation = () => import('./workstation/commands.ts');

const ALL_NAMESPACES = ['-A, --all-namespaces', "ignore the namespace of the kubeconfig's context"] as const;

type StatusFlags = StatusOptions &
  ClusterOptions & { readonly watch?: number | true; readonly waitForSwitch?: string | true };

function addStatusCommands(program: CliCommand, io: CliIo, socket: () => string, source: Source): void {
  withClusterOptions(program.command('status'))
    .about(
      'show Services, their VIPs and any problems',
      'As "kubectl lbd", or where lbd is not installed, it shows the view of the allocator, and exits with 1 if that is stale.',
    )
    .example('lbctl status', 'lbctl status -n shop --watch', 'lbctl status -o json')
    .option(
      '-w, --watch [seconds]',
      `refresh continuously and mark changes; default: every ${WATCH_INTERVAL_S} s`,
      parseWatchSeconds,
    )
    .option(
      '--wait-for-switch [duration]',
      'in a migration, first wait until all hosts are ready; default: 5m',
    )
    .option('-a, --all', 'on a terminal, also show healthy rows that do not fit the screen', false)
    .option('-v, --verbose', 'also show details such as sysctls', false)
    .withNamespace('list only Services in this namespace; pools and problems are not filtered')
    .option(...ALL_NAMESPACES)
    .withJson()
    .action(async ({ watch, waitForSwitch, ...options }: StatusFlags) => {
      const intervalMs = watch && (watch === true ? WATCH_INTERVAL_S : watch) * 1000;
      if (source.isCluster(options)) {
        if (waitForSwitch !== undefined) throw new NeedsHost('--wait-for-switch');
        return (await workstation()).showStatus(options, intervalMs, io);
      }
      if (waitForSwitch !== undefined)
        await (await import('./commands/wait-for-switch.ts')).waitForSwitch(socket(), waitForSwitch, io);
      if (intervalMs === undefined)
        return (await import('./commands/show.ts')).showStatus(socket(), options, io);
      const { watchStatus } = await import('./commands/watch-status.ts');
      await watchStatus(socket(), { ...options, intervalMs }, io);
    });
  withClusterOptions(program.command('addresses'))
    .about('list the VIPs with their state and owner')
    .example('lbctl addresses -n shop')
    .withNamespace('list only the VIPs of Services in this namespace')
    .option(...ALL_NAMESPACES)
    .withJson()
    .action(async (options: ListOptions & ClusterOptions) =>
      source.isCluster(options)
        ? (await workstation()).showAddresses(options, io)
        : (await import('./commands/show.ts')).showAddresses(socket(), options, io),
    );
  withClusterOptions(program.command('pools'))
    .about(
      'show the usage of the IP pools',
      'With a name, lists the addresses of that pool that are not free.',
    )
    .example('lbctl pools', 'lbctl pools default')
    .argument('[name]', 'the pool')
    .withJson()
    .action(async (name: string | undefined, options: JsonOption & ClusterOptions) =>
      source.isCluster(options)
        ? (await workstation()).showPools(name, options, io)
        : (await import('./commands/pools.ts')).showPools(socket(), name, options.json, io),
    );
}

function addClusterCommands(program: CliCommand, io: CliIo, socket: () => string, source: Source): void {
  withClusterOptions(program.command('members'))
    .about('list the gossip members, as this host sees them')
    .example('lbctl members -o json')
    .withJson()
    .action(async (options: JsonOption & ClusterOptions) =>
      source.isCluster(options)
        ? (await workstation()).showMembers(options, io)
        : (await import('./commands/ownership.ts')).showMembers(socket(), options.json, io),
    );
  const bgp = withClusterOptions(program.command('bgp'))
    .about('show the BGP sessions')
    .example('lbctl bgp')
    .withJson()
    .action(async (options: JsonOption & ClusterOptions) =>
      source.isCluster(options)
        ? (await workstation()).showBgp(options, io)
        : (await import('./commands/bgp.ts')).showBgp('peers', socket(), options.json, io),
    );
  source
    .onlyOnHost(bgp.command('routes'))
    .about('show which routes are advertised to which peers', 'Gives the reason for each route that is not.')
    .example('lbctl bgp routes')
    .withJson()
    .action(async (_options: JsonOption, command: CliCommand) => {
      const { json, ...options } = command.optsWithGlobals<JsonOption & ClusterOptions>();
      if (source.isCluster(options)) throw new NeedsHost();
      await (await import('./commands/bgp.ts')).showBgp('routes', socket(), json, io);
    });
}

const NAMESPACE_HELP = 'the namespace of the Service';

function addTroubleshootingCommands(
  program: CliCommand,
  io: CliIo,
  socket: () => string,
  source: Source,
): void {
  source
    .onlyOnHost(program.command('doctor'))
    .about(
      'diagnose this host, or the path to one VIP',
      'Checks the host and its network, and connects to a few of its VIPs. With a subject, follows the path from the VIP to its pods.',
      'Changes nothing. Exits with 1 if it finds an error.',
    )
    .example('lbctl doctor', 'lbctl doctor web -n shop')
    .argument('[subject]', 'a VIP, or a Service as name or namespace/name')
    .option('-c, --config <file>', 'the configuration to use if lbd is not running', DEFAULT_CONFIG_FILE)
    .withNamespace(NAMESPACE_HELP)
    .withJson()
    .action(
      async (input: string | undefined, { json, config, namespace }: ListOptions & { config: string }) => {
        if (input === undefined && namespace !== undefined)
          throw new UsageError('--namespace needs the name of a Service');
        if (source.isWorkstation && config === DEFAULT_CONFIG_FILE) throw new NeedsHost();
        const subject = input && (await import('./commands/subject.ts')).parseSubject(namespace, input);
        const { doctor, traceVip } = await import('./doctor/doctor.ts');
        exitWith(
          subject === undefined
            ? await doctor(socket(), config, json, io)
            : await traceVip(socket(), subject, json, io),
        );
      },
    );
  withClusterOptions(program.command('explain'))
    .about('explain why a Service has its VIP and owner')
    .example('lbctl explain web -n shop', 'lbctl explain 10.0.0.200')
    .argument('<subject>', 'a VIP, or a Service as name or namespace/name')
    .option('--from <client>', 'also show which host serves this client, such as 198.51.100.7:40000')
    .withNamespace(NAMESPACE_HELP)
    .withJson()
    .action(async (input: string, options: ListOptions & ClusterOptions & { from?: string }) => {
      const subject = (await import('./commands/subject.ts')).parseSubject(options.namespace, input);
      if (source.isCluster(options)) {
        if (options.from !== undefined) throw new NeedsHost('--from');
        return (await workstation()).showExplanation(subject, options, io);
      }
      await (await import('./commands/ownership.ts')).showExplanation(socket(), subject, options, io);
    });
  source
    .onlyOnHost(program.command('events'))
    .about('show recent events, such as failovers', 'Older events come from the journal.')
    .example('lbctl events --since 10m', 'lbctl events -n shop --follow', 'lbctl events 10.0.0.200')
    .argument('[subject]', 'a VIP, a host, or a Service as name or namespace/name')
    .option('--since <duration>', 'show only events newer than this, such as 10m')
    .option('-f, --follow', 'keep printing new events')
    .withNamespace(`${NAMESPACE_HELP}; without a subject, show the events of all Services in it`)
    .withJson()
    .action(async (subject: string | undefined, options: EventsOptions) =>
      (await import('./commands/events.ts')).showEvents(socket(), subject, options, io),
    );
}

function addSupportCommand(program: CliCommand, io: CliIo, socket: () => string, source: Source): void {
  source
    .onlyOnHost(program.command('support-bundle'))
    .about(
      'collect diagnostics for a bug report',
      'Writes status, logs and configuration to one archive, with secrets removed. Also works when lbd is not running.',
    )
    .example('lbctl support-bundle --since 2h')
    .option('-o, --output <file>', 'the file to create; default: ./lbd-support-HOST-TIME.tar.gz')
    .option('--since <duration>', 'how much of the log to include', '24h')
    .option('-c, --config <file>', 'the configuration file; default: that of the running lbd')
    .action(async (options: BundleOptions) => {
      if (source.isWorkstation && options.config === undefined) throw new NeedsHost();
      const { makeSupportBundle } = await import('./support-bundle/support-bundle.ts');
      const command: typeof lbctl = (args, commandIo) => lbctl(['--socket', socket(), ...args], commandIo);
      await makeSupportBundle(socket(), options, command, io);
    });
}

function addOtherCommands(program: CliCommand, io: CliIo, _socket: unknown, source: Source): void {
  program
    .command('version')
    .about('print the versions of lbctl and the running lbd')
    .example('lbctl version')
    .withJson()
    .action(async ({ json }: JsonOption) =>
      (await import('./commands/version.ts')).showVersion(source.socketPath, json, io),
    );
  program
    .command('names', { hidden: true })
    .addArgument(new Argument('<kind...>').choices(['services', 'namespaces', 'addresses', 'pools', 'hosts']))
    .action(async (kinds: readonly NameKind[]) =>
      (await import('./commands/names.ts')).showNames(source.socketPath, kinds, io),
    );
}

const WATCH_INTERVAL_S = 2;
/** The shortest interval for `lbctl status --watch`, because the daemon builds the whole status for each request. */
const MIN_WATCH_S = 0.5;
const MAX_WATCH_S = 3600;

const MAX_INVITED_HOSTS = 1_000;

function integerParser(min: number, max: number): (text: string) => number {
  return (text) => {
    const value = Number(text);
    if (/^\d+$/.test(text) && value >= min && value <= max) return value;
    throw new InvalidArgumentError(`Expected a number from ${min} to ${max}.`);
  };
}

function parseWatchSeconds(text: string): number {
  const seconds = Number(text);
  if (text.trim() !== '' && seconds >= MIN_WATCH_S && seconds <= MAX_WATCH_S) return seconds;
  throw new InvalidArgumentError(`Expected seconds from ${MIN_WATCH_S} to ${MAX_WATCH_S}.`);
}

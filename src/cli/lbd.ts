import { DEFAULT_CONFIG_FILE } from '../config/defaults.ts';
import type { CliCommand } from './cli-command.ts';
import type { CliIo } from './cli-io.ts';
import { addCheckCommand, createProgram, exitWith, OTHER_COMMANDS, runProgram } from './program.ts';

type CleanupFlags = {
  readonly config: string;
  readonly sysctls: boolean;
  readonly unlessRestarting: boolean;
  readonly unit: string;
};

export function lbd(args: readonly string[], io: CliIo): Promise<number> {
  return runProgram(lbdProgram(io), args, io);
}

/** Defines lbd's commands, from which its man page is also generated. Each command loads only the modules that it needs. */
export function lbdProgram(io: CliIo): CliCommand {
  const program = createProgram(
    'lbd',
    'A load balancer for bare-metal Kubernetes: gives Services of type LoadBalancer a VIP. Use lbctl to set it up and operate it.',
    io,
  );
  program.commandsGroup('Run the daemon:');
  program
    .command('run')
    .about('run the daemon', 'Normally systemd does this, as lbd.service.')
    .example('lbd run --foreground')
    .option('-c, --config <file>', 'the configuration file', DEFAULT_CONFIG_FILE)
    .option('--foreground', 'for use in a terminal: remove the VIPs when lbd exits', false)
    .action(async (options: { config: string; foreground: boolean }) => {
      const { run } = await import('../daemon/run/lifecycle/run.ts');
      exitWith(await run({ configFile: options.config, foreground: options.foreground }));
    });
  program
    .command('cleanup')
    .about('remove all VIPs that lbd added to this host')
    .example('lbd cleanup --sysctls')
    .option('-c, --config <file>', 'the configuration file', DEFAULT_CONFIG_FILE)
    .option('--sysctls', 'also restore the ARP sysctls that lbd changed', false)
    .option(
      '--unless-restarting',
      'for ExecStopPost: do nothing if lbd is about to restart, and keep the routes for IPVS',
      false,
    )
    .option('--unit <name>', 'the unit for --unless-restarting', 'lbd.service')
    .action(async (options: CleanupFlags) => {
      if (options.unlessRestarting) {
        const { isRestartPending } = await import('./commands/restart-pending.ts');
        if (isRestartPending(options.unit, io)) return;
      }
      const { cleanup } = await import('../daemon/run/lifecycle/cleanup.ts');
      const { config: configFile, sysctls, unlessRestarting: isAfterStop } = options;
      exitWith(await cleanup({ configFile, sysctls, isAfterStop }));
    });
  program.commandsGroup('Work with the configuration:');
  addCheckCommand(program, io);
  program
    .command('config')
    .about('show a configuration file with its defaults')
    .example('lbd config show')
    .command('show')
    .about('print a configuration with its defaults', 'Prints TOML, with the source line of each value.')
    .example('lbd config show lbd.toml')
    .argument('[file]', 'the configuration file', DEFAULT_CONFIG_FILE)
    .withJson()
    .action(async (file: string, { json }: { json: boolean }) => {
      const { showConfig } = await import('./commands/show-config.ts');
      exitWith(await showConfig({ file }, json, io));
    });
  program
    .command('schema')
    .about('print the JSON Schema of the configuration', 'Editors use it for completion and validation.')
    .example('lbd schema > lbd.schema.json')
    .action(async () => {
      const { configJsonSchema } = await import('../config/schema/json-schema.ts');
      io.out(`${JSON.stringify(configJsonSchema(), undefined, 2)}\n`);
    });
  program.commandsGroup(OTHER_COMMANDS);
  program
    .command('version')
    .about('print the version')
    .example('lbd version')
    .action(async () => {
      const { ownVersion, formatVersion } = await import('./commands/version.ts');
      io.out(`lbd ${formatVersion(ownVersion())}\n`);
    });
  // Hidden, because only lbd-ebpf.socket can start it.
  program
    .command('ebpf-helper', { hidden: true })
    .option('-c, --config <file>', 'the configuration file', DEFAULT_CONFIG_FILE)
    .action(async ({ config }: { config: string }) =>
      (await import('../features/ebpf/io/run-helper.ts')).runHelper(config),
    );
  addInstallerCommands(program, io);
  return program;
}

/** The commands of the Helm chart's pods. They are hidden, because they work only in lbd's container image. */
function addInstallerCommands(program: CliCommand, io: CliIo): void {
  const installer = program.command('installer', { hidden: true });
  const install = () => import('./installer/install.ts');
  installer.command('install').action(async () => (await install()).installOnNode(io));
  installer.command('remove').action(async () => (await install()).removeFromNode(io));
  installer
    .command('workarounds')
    .action(async () => exitWith(await (await import('./installer/workarounds.ts')).writeWorkarounds(io)));
  installer
    .command('config-check')
    .action(async () => (await import('./installer/config-check.ts')).runConfigCheck(io));
  installer
    .command('ready')
    .action(async () => exitWith(await (await import('./installer/pod-state.ts')).probe(io)));
  installer
    .command('uninstall')
    .action(async () => (await import('./installer/uninstall-job.ts')).runUninstallJob(io));
}

import { Option } from 'commander';
import { type CliCommand, type JsonOption, type ListOptions, singleValueOption } from '../cli-command.ts';
import type { CliIo } from '../cli-io.ts';
import type { ReassignOptions } from '../commands/reassign.ts';
import { exitWith } from '../program.ts';
import type { Source } from '../source.ts';

export function addDrainCommands(program: CliCommand, io: CliIo, socket: () => string, source: Source): void {
  source
    .onlyOnHost(program.command('drain'))
    .about(
      "move this host's VIPs to other hosts",
      'The host stays drained until "lbctl undrain", also across restarts. With --wait, exits with 1 on a timeout, or if a routed VIP has no other host. Without a duration, it does not wait on the last host of a gossip cluster.',
    )
    .example('lbctl drain --wait', 'lbctl drain --wait=1h --connections')
    .option('--wait [duration]', 'wait until the VIPs have moved, at most this long; default: 60s')
    .option(
      '--connections',
      'with --wait, also wait until the TCP connections through this host are closed',
      false,
    )
    .withJson()
    .action(async ({ json, ...options }: JsonOption & { wait?: string | true; connections: boolean }) =>
      exitWith(await (await import('../commands/ownership.ts')).drain(socket(), options, json, io)),
    );
  source
    .onlyOnHost(program.command('undrain'))
    .about('let this host own VIPs again')
    .example('lbctl undrain')
    .withJson()
    .action(async ({ json }: JsonOption) =>
      (await import('../commands/ownership.ts')).undrain(socket(), json, io),
    );
  source
    .onlyOnHost(program.command('rebalance'))
    .about(
      'move VIPs to their preferred hosts',
      'Run it on one host: it rebalances the whole cluster, a few VIPs at a time. Waits up to 25 s, and lists the VIPs that moved, those that stay because they might not work on the other host, and the hosts that it could not ask.',
    )
    .example('lbctl rebalance')
    .withJson()
    .action(async ({ json }: JsonOption) =>
      (await import('../commands/rebalance.ts')).rebalance(socket(), json, io),
    );
}

export function addAllocationCommands(
  program: CliCommand,
  io: CliIo,
  socket: () => string,
  source: Source,
): void {
  source
    .onlyOnHost(program.command('reassign'))
    .about(
      'give Services new VIPs from the pools',
      'Run it on any host: gossip passes it on to the allocator. Exits with 1 if a Service is refused a new VIP or still waits for it.',
    )
    .example('lbctl reassign web -n shop --dry-run', 'lbctl reassign --pool old --keep-old')
    .argument('[service...]', 'Services as name or namespace/name; or use --pool or --poolless')
    .addOption(
      singleValueOption('--pool <name>', 'replace all VIPs from this pool', io).conflicts('namespace'),
    )
    .addOption(
      new Option('--poolless', 'replace all VIPs that are no longer in a pool').conflicts('namespace'),
    )
    .option('--dry-run', 'show the new VIPs and change nothing')
    .option('--keep-old', 'keep the old VIPs alongside the new ones until --finish')
    .addOption(new Option('--finish', 'remove the old VIPs that --keep-old kept').conflicts('keepOld'))
    .withNamespace('the namespace of the named Services')
    .withJson()
    .action(async (input: readonly string[], options: ReassignOptions & ListOptions) => {
      const { qualifyService } = await import('../commands/namespace.ts');
      const services = input.map((name) => qualifyService(options.namespace, name));
      const { reassignServices } = await import('../commands/reassign.ts');
      exitWith(await reassignServices(socket(), services, options, io));
    });
  source
    .onlyOnHost(program.command('forget'))
    .about(
      'remove a dead host, and release its IPs',
      'Run it on one host: gossip passes it on to the others. IPs that a Node still lists stay reserved.',
    )
    .example('lbctl forget edge-3', 'lbctl forget 10.0.0.13')
    .argument('<address>', 'an IP of the removed host, or its name')
    .withJson()
    .action(async (subject: string, { json }: JsonOption) =>
      (await import('../commands/forget.ts')).forgetHost(socket(), subject, json, io),
    );
}

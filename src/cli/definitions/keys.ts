import { DEFAULT_KEY_FILE } from '../../config/defaults.ts';
import { type CliCommand, type JsonOption, singleValueOption } from '../cli-command.ts';
import type { CliIo } from '../cli-io.ts';
import { exitWith } from '../program.ts';
import type { Source } from '../source.ts';

/** Registers the gossip key commands. All but `rotate` work on files, and do not need the daemon. */
export function addKeyCommands(program: CliCommand, io: CliIo, _socket: unknown, source: Source): void {
  program
    .command('keygen')
    .about('generate a gossip key', 'All hosts need the same key.')
    .example(`lbctl keygen --out ${DEFAULT_KEY_FILE}`)
    .option('-o, --out <file>', 'write the key to this new file instead of standard output')
    .action(async ({ out }: { out?: string }) => (await import('../commands/keys.ts')).generateKey(out, io));
  const keys = program
    .command('keys')
    .about(
      'list and rotate the gossip keys',
      '"rotate" runs the three steps of a rotation on all hosts. If you run them yourself, copy the key file to every host after each, and run "lbctl reload" there.',
    )
    .example('lbctl keys rotate');
  source
    .onlyOnHost(keys.command('rotate'))
    .about(
      'replace the key on all hosts',
      'Logs in to each member with your ssh, by its name or IP, and uses sudo unless you are root. Changes nothing while a host is down. After an interruption, run it again on any host.',
    )
    .example('lbctl keys rotate', 'lbctl keys rotate admin@edge-2 lb3')
    .argument('[destination...]', 'the ssh destinations of hosts that need another user or name')
    .action(async (destinations: readonly string[]) => {
      const { rotateKey } = await import('../key-rotation/command.ts');
      exitWith(
        await rotateKey(destinations, { socket: source.socketPath, isWorkstation: source.isWorkstation }, io),
      );
    });
  const file = ['[file]', 'the key file', DEFAULT_KEY_FILE] as const;
  const key = ['<key>', 'the key ID from "lbctl keys list"'] as const;
  keys
    .command('list')
    .about('list the keys and show which one encrypts')
    .example('lbctl keys list')
    .argument(...file)
    .withJson()
    .action(async (path: string, { json }: JsonOption) =>
      (await import('../commands/keys.ts')).listKeys(path, json, io),
    );
  keys
    .command('add')
    .about('step 1: add a key, for decryption only')
    .example('lbctl keys add')
    .argument(...file)
    .addOption(
      singleValueOption(
        '--from <file>',
        'read the key from this file, or - for standard input; default: generate one',
        io,
      ),
    )
    .action(async (path: string, { from }: { from?: string }) =>
      (await import('../commands/keys.ts')).addKeys(path, from, io),
    );
  keys
    .command('use')
    .about('step 2: encrypt with the new key')
    .example('lbctl keys use 5e6f7a8b')
    .argument(...key)
    .argument(...file)
    .action(async (id: string, path: string) => (await import('../commands/keys.ts')).useKey(path, id, io));
  keys
    .command('remove')
    .about('step 3: remove the old key', 'Do this only when no host encrypts with it any more.')
    .example('lbctl keys remove 1a2b3c4d')
    .argument(...key)
    .argument(...file)
    .action(async (id: string, path: string) =>
      (await import('../commands/keys.ts')).removeKey(path, id, io),
    );
}

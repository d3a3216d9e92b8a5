/** The part of `lbctl setup` that offers files for other programs, on the first host and on those that join. */

import { dirname } from 'node:path';
import type { Config } from '../../config/types.ts';
import { type HostView, interfacesInUse } from '../../iface/host/nic-selection.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { findManagers } from '../check/managers/network-managers.ts';
import type { CliIo } from '../cli-io.ts';
import { printable } from '../render/text.ts';
import { distributionWorkarounds } from '../workarounds/distributions.ts';
import { networkdWorkarounds } from '../workarounds/networkd.ts';
import { fileTextOf, type Workaround, writeWorkaround } from '../workarounds/workaround.ts';
import { parseYesOrNo, Questions } from './questions.ts';
import { type Step, shellQuote } from './steps.ts';

export type WorkaroundOptions = {
  readonly workarounds?: string;
  readonly keepConfiguration?: string;
  readonly yes: boolean;
};

type SetupHost = {
  readonly config: Config;
  readonly host: HostView;
  /** Set while lbd has no kubeconfig of its own. */
  readonly adminKubeconfig?: string | undefined;
};

/**
 * Asks about each file, and returns the steps that write the accepted ones. They need no restart of lbd. A script without a terminal
 * and without `--yes` is never stopped by these questions: it gets the files without which Kubernetes would fail, and no others.
 */
export async function planWorkarounds(
  { config, host, adminKubeconfig }: SetupHost,
  options: WorkaroundOptions,
  io: CliIo,
): Promise<readonly Step[]> {
  const isUnattended = io.prompt === undefined && !options.yes;
  const questions = new Questions(io, options.yes || isUnattended);
  const required = await distributionWorkarounds(config, adminKubeconfig).catch((error: unknown) => {
    if (!(error instanceof LbdError)) throw error;
    io.err(`warning: ${printable(errorText(error))}\n`);
    return [];
  });
  const offers = [
    ...required.map((workaround) => ({
      workaround,
      flag: '--workarounds',
      flagValue: options.workarounds,
      defaultAnswer: 'yes',
    })),
    ...networkdWorkarounds(findManagers(interfacesInUse(host))).map((workaround) => ({
      workaround,
      flag: '--keep-configuration',
      flagValue: options.keepConfiguration,
      defaultAnswer: workaround.hasDhcp || isUnattended ? 'no' : 'yes',
    })),
  ];
  const steps: Step[] = [];
  for (const { workaround, ...question } of offers) {
    if (question.flagValue === undefined) io.out(`${printable(workaround.explanation)}\n`);
    if (await questions.ask({ ...question, text: `Write ${workaround.path}`, parse: parseYesOrNo }))
      steps.push(stepOf(workaround));
  }
  return steps;
}

function stepOf(workaround: Workaround): Step {
  const { path } = workaround;
  return {
    command: `mkdir -p ${shellQuote(dirname(path))}\ncat >${shellQuote(path)} <<'END'\n${fileTextOf(workaround)}END`,
    run: () => writeWorkaround(workaround),
  };
}

/** The steps of a plan, and their text: one step per line, as a verb, its arguments and `key=value` settings. */

import { LbdError } from '../../../src/lib/errors.ts';
import {
  CLUSTER_SETTINGS,
  CONFIG_SETTINGS,
  NODE_SETTINGS,
  SERVICE_SETTINGS,
  type Settings,
  type SettingTable,
} from './settings.ts';

export const MAX_HOSTS = 4;
export const SERVICE_NAMES = numbered('s', 14);
export const NICS = ['eth0', 'eth1'];
export const FLUSH_TARGETS = ['firewall', 'rules', 'kube-lb0', ...NICS];
export const FORWARDING_FAULTS = ['routes', 'proxy', 'sysctl', 'chain', 'bridge', 'refuse'];
/** Faults that leave a host's routes and kube-proxy's rules in place. */
export const SILENT_FAULTS = ['tunnel', 'kube-proxy', 'not-ready'];

/** A list has the allowed words. `command` is the rest of the line. */
type Argument = 'host' | 'seconds' | 'command' | readonly string[];
type Syntax = {
  readonly args: readonly Argument[];
  readonly isOptional?: true;
  readonly settings?: SettingTable;
};

const ON_HOST: Syntax = { args: ['host'] };
const ON_NIC: Syntax = { args: ['host', NICS] };
const CHECK: Syntax = { args: ['seconds'], isOptional: true };

const SYNTAX = {
  hosts: { args: [numbered('', MAX_HOSTS)], settings: CLUSTER_SETTINGS },
  service: { args: [SERVICE_NAMES], settings: SERVICE_SETTINGS },
  delete: { args: [SERVICE_NAMES] },
  recreate: { args: [SERVICE_NAMES] },
  node: { args: ['host'], settings: NODE_SETTINGS },
  config: { args: [], settings: CONFIG_SETTINGS },
  drain: ON_HOST,
  undrain: ON_HOST,
  rebalance: ON_HOST,
  restart: ON_HOST,
  kill: ON_HOST,
  upgrade: ON_HOST,
  stop: ON_HOST,
  'shut-down': ON_HOST,
  'power-off': ON_HOST,
  cable: ON_NIC,
  silence: ON_NIC,
  'link-down': ON_NIC,
  replug: ON_NIC,
  flush: { args: ['host', FLUSH_TARGETS] },
  'add-route': ON_HOST,
  'delete-route': ON_HOST,
  'no-forward': { args: ['host', FORWARDING_FAULTS] },
  break: { args: ['host', SILENT_FAULTS] },
  'delete-node': ON_HOST,
  'api-cut': { args: ['host'], isOptional: true },
  'api-restart': { args: [] },
  'router-restart': { args: [] },
  heal: { args: [['hosts']], isOptional: true },
  wait: { args: ['seconds'] },
  churn: { args: ['seconds'] },
  check: CHECK,
  'check-restart': CHECK,
  'check-baseline': CHECK,
  usage: { args: [] },
  show: { args: [[...numbered('h', MAX_HOSTS), 'router', 'client', 'api', 'judge'], 'command'] },
} satisfies Record<string, Syntax>;

export type Verb = keyof typeof SYNTAX;

/** `target` and `detail` are the first and the second argument, or empty. */
export type Step = {
  readonly verb: Verb;
  readonly target: string;
  readonly detail: string;
  readonly settings: Settings;
};

export function numbered(prefix: string, count: number): readonly string[] {
  return Array.from({ length: count }, (_, index) => `${prefix}${index + 1}`);
}

export function stepOf(verb: Verb, target = '', detail = '', settings: Settings = {}): Step {
  return { verb, target, detail, settings };
}

export function formatStep({ verb, target, detail, settings }: Step): string {
  const pairs = Object.entries(settings).map((pair) => pair.join('='));
  return [verb, target, detail, ...pairs].filter(Boolean).join(' ');
}

export function formatPlan(plan: readonly Step[]): string {
  return plan.map((step) => `${formatStep(step)}\n`).join('');
}

/**
 * A line that begins with `fault:` or `control:` belongs only to that variant of the plan. Throws `chaos.input` with the file and
 * line of the first invalid step.
 */
export function parsePlan(
  text: string,
  file: string,
  variant: 'fault' | 'control' = 'fault',
): readonly Step[] {
  const plan: Step[] = [];
  for (const [index, raw] of text.split('\n').entries()) {
    // trim() also removes a carriage return and a byte order mark.
    const [, only = variant, line = ''] = /^(?:(fault|control):\s*)?(.*)$/s.exec(raw.trim()) ?? [];
    if (only !== variant || line === '' || line.startsWith('#')) continue;
    const step = parseStep(line, plan[0]);
    if (typeof step === 'string') throw new LbdError('chaos.input', `${file}:${index + 1}: ${step}`);
    plan.push(step);
  }
  if (plan.length === 0) throw new LbdError('chaos.input', `${file}: the plan has no steps`);
  return plan;
}

function isVerb(word: string): word is Verb {
  return Object.hasOwn(SYNTAX, word);
}

/** Returns the step, or what is wrong with the line. */
function parseStep(line: string, first: Step | undefined): Step | string {
  const [verb = '', ...words] = line.split(/\s+/);
  if (!isVerb(verb)) return expected(Object.keys(SYNTAX), verb);
  if ((verb === 'hosts') !== (first === undefined))
    return '"hosts" must be the first step, and only the first';
  const { args, isOptional, settings: table = {} }: Syntax = SYNTAX[verb];
  if (args.includes('command')) words.splice(1, words.length, line.replace(/^(\S+\s*){1,2}/, ''));
  const hostsOf = () => numbered('h', Number(first?.target ?? words[0]));
  for (const [index, argument] of (isOptional && words.length === 0 ? [] : args).entries()) {
    const problem = argumentProblem(argument === 'host' ? hostsOf() : argument, words[index] ?? '');
    if (problem !== undefined) return `${verb}: ${problem}`;
  }
  const settings: Record<string, string> = {};
  for (const word of words.slice(args.length)) {
    const [, key = '', value = ''] = /^(\w+)=(.*)$/.exec(word) ?? [];
    const setting = Object.hasOwn(table, key) ? table[key] : undefined;
    if (setting === undefined)
      return `${verb}: ${expected(
        Object.keys(table).map((each) => `${each}=`),
        word,
      )}`;
    if (value !== '' && !setting.values.includes(value) && !setting.accepts?.test(value))
      return `${key}: ${expected([...setting.values, String(setting.accepts ?? '')], value)}`;
    if (key === 'released' && value !== '' && !hostsOf().includes(value))
      return `${key}: ${expected(hostsOf(), value)}`;
    settings[key] = value;
  }
  const [target, detail] = words.slice(0, args.length);
  return stepOf(verb, target, detail, settings);
}

function argumentProblem(argument: Exclude<Argument, 'host'>, word: string): string | undefined {
  if (argument === 'command') return word === '' ? expected(['a command'], word) : undefined;
  if (argument === 'seconds') return /^\d{1,6}(\.\d+)?$/.test(word) ? undefined : expected(['seconds'], word);
  return argument.includes(word) ? undefined : expected(argument, word);
}

function expected(choices: readonly string[], word: string): string {
  return `expected ${[...new Set(choices)].filter(Boolean).join(' | ') || 'the end of the line'}, got "${word}"`;
}

/** The description of one problem code in `lbctl status`. `problem-codes.ts` lists them all. */
export type ProblemKind = {
  readonly severity: 'error' | 'warning';
  readonly topic: Topic;
  /** Samples of how the message begins in `lbctl status` or `lbctl events`. */
  readonly lines: readonly string[];
  /** The cause and the impact, in Markdown with links relative to docs/reference. */
  readonly meaning: string;
  /** What the operator should do, in Markdown. */
  readonly action: string;
  /** The shell command that the operator should run. */
  readonly remedy: string;
};

/** The sections of docs/reference/problems.md, in order. */
export const TOPICS = [
  'NICs',
  'Hosts',
  'VIPs',
  'Services and pools',
  'Kubernetes',
  'Configuration',
  'Routers',
  'Host system',
] as const;

export type Topic = (typeof TOPICS)[number];

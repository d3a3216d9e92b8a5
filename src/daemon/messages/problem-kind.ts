/** A kind of problem. `problem-codes.ts` lists them all. */
export type ProblemKind = {
  readonly severity: 'error' | 'warning';
  readonly topic: Topic;
  /** What lbctl prints, in its status or its events. It may go on after that. */
  readonly lines: readonly string[];
  /** The cause and the impact. Markdown, with links relative to docs/reference, like `action`. */
  readonly meaning: string;
  /** What to do, in words. */
  readonly action: string;
  /** What to type. */
  readonly remedy: string;
};

/** The chapters of the page, in their order. */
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

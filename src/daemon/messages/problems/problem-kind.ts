/**
 * The definition of one problem code. In `text` and `remedy`, `{name}` is an argument that `problem()` requires. A part of `text` in
 * angle brackets, such as `<: {reason}>`, is shown only if its argument is given. `{reason}` is another component's message, such as
 * a kernel error. A duration includes its unit. Text and remedy are only shown: decisions use the code, subjects and arguments.
 */
export type ProblemKind<Code extends string = string> = {
  readonly severity: 'error' | 'warning';
  /** The message, or several from which the argument `variant` selects one. */
  readonly text: string | Readonly<Record<string, string>>;
  /** The shell command that the operator should run. */
  readonly remedy: string;
  /** The arguments that name what the problem is about, the main one first. They are released as `subjects` in JSON. */
  readonly subjects?: readonly string[];
  /** The status page shows problems that differ only in these arguments as one. */
  readonly groupBy?: readonly string[];
  /**
   * Set if all hosts see the problem alike, so that the status ConfigMap lists it once: for the `cluster`, or under the `member` that
   * it is about. With `varies`, the argument `scope` says whether it is this host's or the cluster's.
   */
  readonly scope?: 'cluster' | 'member' | 'varies';
  /** The problems about the same host that this one explains. Output for people omits them, while JSON and metrics keep them. */
  readonly symptoms?: readonly Code[];
  /** The problems that follow from this one if it leaves the host without a working subnet. Output for people only counts them. */
  readonly effects?: readonly Code[];
  /** The problems that this one makes meaningless, so that the daemon does not report them at all. */
  readonly replaces?: readonly Code[];
  /** Set if the problem also occurs briefly while all is well, as during a restart or a failover. The log then waits this long. */
  readonly logsAfterS?: 3 | 10 | 60;
  /** True if a pause of this host can cause the problem. When logged just after a pause, the line gets the field `pausedMs`. */
  readonly mayFollowPause?: true;
  /** The cause and the impact, in Markdown with links relative to docs/reference. */
  readonly meaning: string;
  /** What the operator should do, in Markdown. */
  readonly action: string;
};

export type ProblemKinds = Readonly<Record<string, ProblemKind>>;

/** The placeholders of a template: `nic` in `ip link set {nic} up`. */
type Names<Text> = Text extends `${string}{${infer Name}}${infer Rest}` ? Name | Names<Rest> : never;
type RequiredNames<Text> = Text extends `${infer Start}<${string}>${infer Rest}`
  ? Names<Start> | RequiredNames<Rest>
  : Names<Text>;
type ListedNames<List> = List extends readonly (infer Name extends string)[] ? Name : never;

type TextArguments<Kind extends ProblemKind, Text> = Record<
  RequiredNames<Text> | Names<Kind['remedy']>,
  string | number
> & {
  [Name in Names<Text> | ListedNames<Kind['subjects']> | ListedNames<Kind['groupBy']>]?:
    | string
    | number
    | undefined;
} & (Kind['scope'] extends 'varies' ? { scope: 'host' | 'cluster' } : unknown);

/** The arguments that a definition takes. */
export type ArgumentsOf<Kind extends ProblemKind, Text = Kind['text']> = Text extends string
  ? TextArguments<Kind, Text>
  : { [Variant in keyof Text]: { variant: Variant } & TextArguments<Kind, Text[Variant]> }[keyof Text];

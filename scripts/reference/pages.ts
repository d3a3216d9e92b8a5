import { cliPage } from './cli.ts';
import { configurationPage } from './configuration.ts';
import { logEventsPage } from './log-events.ts';
import { metricsPage } from './metrics.ts';
import { placementPage } from './placement.ts';
import { problemsPage } from './problems.ts';
import { reasonsPage } from './reasons.ts';
import { statusConfigMapPage } from './status-config-map.ts';

const NOTICE = '<!-- Generated from the source by "make docs". Do not edit. -->\n\n';

const GENERATORS = {
  cli: cliPage,
  configuration: configurationPage,
  'log-events': logEventsPage,
  metrics: metricsPage,
  placement: placementPage,
  problems: problemsPage,
  reasons: reasonsPage,
  'status-config-map': statusConfigMapPage,
};

/** The text of each generated page, by its path from the root of the tree. */
export function generatedPages(): ReadonlyMap<string, string> {
  return new Map(
    Object.entries(GENERATORS).map(([name, page]) => [`docs/reference/${name}.md`, NOTICE + page()]),
  );
}

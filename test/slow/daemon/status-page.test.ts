import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { Browser, NO_BROWSER } from '../../support/stand-ins/browser.ts';
import { alertFires, NO_PROMETHEUS, startPrometheus } from '../../support/stand-ins/prometheus.ts';

const METRICS = '[metrics]\nlisten = "0.0.0.0:7472"\nstatus_page = true\n';
const ROUTED_POOL = '[[pool]]\nname = "public"\naddresses = ["2001:db8::/64"]\nauto_assign = false\n';
const MARKUP_PAGE = fileURLToPath(new URL('../../support/markup-page.ts', import.meta.url));
const MARKUP = '<img src=x onerror=alert(1)>';

/** What a person sees who has the page open while things happen, and what Prometheus says meanwhile. */
describe('the status page in a browser', { skip: SKIP || NO_BROWSER }, () => {
  let cluster: Cluster;
  let browser: Browser;
  let ip: string;
  let owner: LabHost;
  /** The host whose page is open. */
  let asked: LabHost;

  before(async () => {
    cluster = await Cluster.start({
      hosts: 3,
      pool: ['10.77.0.200-10.77.0.220'],
      toml: METRICS + ROUTED_POOL,
    });
    const starting = Browser.start(cluster.client);
    await cluster.startAll();
    if (NO_PROMETHEUS === false)
      await startPrometheus(
        cluster.client,
        cluster.hosts.map((host) => `${host.ip}:7472`),
      );
    ({ ip, owner } = await cluster.serve({ name: 'web' }));
    asked = cluster.others(owner)[0] ?? assert.fail();
    browser = await starting;
  });
  after(() => cluster?.close());

  /** An expression that is true when the row of the address names the host as its owner. */
  const isOwner = (host: LabHost) =>
    `[...document.querySelectorAll('#addresses tr')].some((row) =>
      row.cells[0].textContent === '${ip}' && row.querySelector('.owner').textContent === '${host.name}')`;
  const says = (part: string, text: string) =>
    `document.querySelector('${part}').textContent.includes(${JSON.stringify(text)})`;

  const POOL_CELLS =
    "[...document.querySelectorAll('#pools tr')].map((row) => [...row.cells].map((cell) => cell.innerText))";
  const setWidth = (width: number) =>
    browser.send('Emulation.setDeviceMetricsOverride', {
      width,
      height: 740,
      deviceScaleFactor: 1,
      mobile: true,
    });

  const openStandIn = async (port: string, markup: string): Promise<void> => {
    const page = await cluster.client.spawn([process.execPath, MARKUP_PAGE, port, markup]);
    await page.waitForLine(/listening/);
    await browser.open(`http://127.0.0.1:${port}/`);
  };

  test('markup in names and reasons is text', async () => {
    await openStandIn('7473', MARKUP);
    const parts = [
      'host',
      'problem',
      'remedy',
      'cause',
      'service',
      'reason',
      'member',
      'version',
      'drift',
      'owner',
    ];
    for (const part of [...parts, 'heir', 'peer', 'refusal', 'event', 'pool', 'range'])
      await browser.until(says('body', `${MARKUP}${part}`));
    assert.equal(await browser.evaluate('document.images.length'), 0);
    // Two addresses have no owner for one reason.
    assert.equal(await browser.evaluate("document.querySelectorAll('#problems li').length"), 2);
    await browser.until(says('#problems', 'Also affected: 192.0.2.11'));
    assert.deepEqual(browser.complaints, []);
  });

  test('a Service that no host serves stands at the top of a page without problems', async () => {
    await openStandIn('7474', '');
    await browser.until(says('#verdict', '2 Services not announced'));
    await browser.until(says('#addresses', 'a/routed'));
    assert.equal(await browser.evaluate(says('#addresses', 'all eligible')), false);
  });

  test('full, empty, huge and many pools are listed, and need no scrolling to the side', async () => {
    await openStandIn('7475', '');
    await browser.until(says('#pools-more', 'and 2 more'));
    const [full, empty, huge] = await browser.evaluate<string[][]>(POOL_CELLS);
    assert.deepEqual(full, ['pool', 'range', 'layer 2', '5', '0 (full)', '2 reserved; 1 in use elsewhere']);
    assert.deepEqual(empty, ['prefix', '::1:0/112', 'unknown', '0', '0', 'no addresses on this host']);
    assert.match(
      huge?.join('|') ?? '',
      /^pool-0\|(2001:\S+\n){5}and 2 more\|layer 2 and routed\|1\|2\^96\|$/,
    );
    for (const width of [360, 800]) {
      await setWidth(width);
      assert.equal(await browser.evaluate('document.documentElement.scrollWidth'), width);
    }
  });

  test('the pools of a running lbd have their ranges, modes and usage', async () => {
    await browser.open(`http://${asked.ip}:7472/`);
    await browser.until(isOwner(owner));
    await browser.until(says('#pools', 'routed'));
    assert.deepEqual(await browser.evaluate(POOL_CELLS), [
      ['public', '2001:db8::/64', 'routed', '0', '2^64', ''],
      ['default', '10.77.0.200-10.77.0.220', 'layer 2', '1', '20', ''],
    ]);
  });

  test('a failover shows with its cause while the page is open', async () => {
    await browser.open(`http://${asked.ip}:7472/`);
    await browser.until(isOwner(owner));
    await owner.linkDown();
    const standby = await cluster.ownerOf(ip, { but: [owner] });
    await browser.until(isOwner(standby));
    await browser.until(says('#problems', owner.name));
    await browser.until(says('#history', `${ip} moved from ${owner.name} to ${standby.name}`));
    await browser.until(
      "document.querySelector('#history').textContent.includes(new Date().toLocaleDateString())",
    );
    assert.deepEqual(browser.complaints, []);
  });

  test('Prometheus fires one alert for the host without its NIC, and names it', {
    skip: NO_PROMETHEUS,
  }, async () => {
    await alertFires(cluster.client, 'LbdHostDead', owner.name);
  });

  test('the filter works by keyboard, and a phone needs no scrolling to the side', async () => {
    await setWidth(360);
    assert.equal(await browser.evaluate('document.documentElement.scrollWidth'), 360);
    await browser.send('Input.dispatchKeyEvent', { type: 'keyDown', key: '/', text: '/' });
    await browser.send('Input.insertText', { text: `WEB ${ip}` });
    await browser.until("document.querySelectorAll('#addresses tr').length === 1");
  });

  test('when lbd stops answering, the page says since when, until lbd is back', async () => {
    await cluster.lbd(asked).process.stop('SIGKILL');
    await browser.until("document.body.classList.contains('old')");
    const text = await browser.evaluate<string>("document.querySelector('#stale').textContent");
    assert.match(text, /^lbd has not responded since \d\d:\d\d:\d\d/);
    await cluster.startLbd(asked);
    await browser.until("!document.body.classList.contains('old')");
  });
});

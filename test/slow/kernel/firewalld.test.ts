import { describeHardenedHosts } from '../../support/hardened-hosts.ts';

describeHardenedHosts('firewalld');

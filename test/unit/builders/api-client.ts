import { ApiClient } from '../../../src/kube/io/api-client.ts';
import { SecretFilter } from '../../../src/lib/text/secret-filter.ts';
import { instant } from '../../../src/lib/time.ts';

/** An `ApiClient` whose calls the test answers. It has no server, so a call without a handler fails with an `ApiError`. */
export function buildApiClient({
  filter = new SecretFilter([]),
  ...handlers
}: Partial<Pick<ApiClient, 'request' | 'watch' | 'filter'>>): ApiClient {
  const credentials = {
    filter,
    anonymousReason: undefined,
    current: () => Promise.reject(new Error('the test has no handler for this call')),
    reloadAfterRejection: async () => false,
    closeIdle: () => {},
  };
  return Object.assign(new ApiClient(credentials, () => instant(0)), handlers);
}

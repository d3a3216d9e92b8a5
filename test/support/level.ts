/**
 * Whether this is `make test-all`. A test with several variants, such as one for each routing daemon, has the further ones only
 * then. A file that is heavy as a whole belongs in test/slow or test/artifacts.
 */
export const IS_TEST_ALL: boolean = process.env['LBD_TESTS'] === 'all';

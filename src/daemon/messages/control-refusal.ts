import { LbdError } from '../../lib/errors.ts';

/** lbd cannot answer a request, and the message says why. This is not a failure of lbd. */
export class ControlRefusal extends LbdError {
  /** HTTP status: 400 for a wrong request, 404 for something unknown, 409 if this host cannot do it. */
  readonly status: 400 | 404 | 409;

  constructor(status: 400 | 404 | 409, message: string) {
    super('control.request-refused', message);
    this.status = status;
  }
}

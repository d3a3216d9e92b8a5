import { LbdError } from '../../lib/errors.ts';

/** The rejection of a request on the control socket, with the reason as its message. It is not a failure of lbd. */
export class ControlRefusal extends LbdError {
  /** HTTP status: 400 for an invalid request, 404 for an unknown object, 409 if this host cannot fulfil the request. */
  readonly status: 400 | 404 | 409;

  constructor(status: 400 | 404 | 409, message: string) {
    super('control.request-refused', message);
    this.status = status;
  }
}

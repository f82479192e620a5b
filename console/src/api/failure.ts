/** An error, with the same three parts as the server's errors. */
export class Failure extends Error {
  constructor(
    readonly reason: string,
    message: string,
    readonly advice: string,
    /** The HTTP status; 0 if there was no response. */
    readonly status = 400,
    readonly details: Record<string, string> = {},
    /** The user's text before, at and after the place of the error. */
    readonly marked?: [string, string, string],
  ) {
    super(message);
  }

  /** Whether the error says nothing about the requested resource, so that the last response should stay on screen. */
  get passes(): boolean {
    return this.status === 0 || this.status === 429 || this.status >= 500;
  }
}

export const invalid = (message: string, advice: string) => new Failure('INVALID_REQUEST', message, advice);

export function failure(error: unknown): Failure {
  if (error instanceof Failure) return error;
  return new Failure(
    'INTERNAL',
    error instanceof Error ? error.message : String(error),
    'Reload the page. If the error persists, report it.',
  );
}

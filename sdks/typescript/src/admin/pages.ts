import type { Method, Transport } from "../transport.js";

/** The pages of a call, each with its retries. */
export async function* pages<Request extends { pageToken: string }, Page extends { nextPageToken: string }>(
  transport: Transport,
  method: Method<Request, Page>,
  request: Request,
): AsyncGenerator<Page, void> {
  let pageToken = "";
  do {
    const page = await transport.idempotent(method, { ...request, pageToken });
    yield page;
    pageToken = page.nextPageToken;
  } while (pageToken);
}

import { useEffect, useRef, useState } from 'preact/hooks';
import { post } from '../../api/call';
import { type Failure, failure } from '../../api/failure';
import type { Found } from '../../api/types';

/** One page of a namespace's search, or the sum of several. */
export type Matches = {
  messages: { topic: string; segment: number; message: Found }[];
  gaps: { topic: string; segment: number; cause: string }[];
  topics: number;
  searched_topics: number;
  searched_messages: number;
  searched_bytes: number;
  next_page_token: string;
};
type Search = { found?: Matches; busy?: boolean; failure?: Failure };

/** The search pauses after this much, until the user continues it. */
const STEP = { bytes: 2 ** 30, messages: 100 };

const added = (before: Matches, page: Matches): Matches => ({
  messages: [...before.messages, ...page.messages],
  gaps: [...before.gaps, ...page.gaps],
  topics: before.topics,
  searched_topics: before.searched_topics + page.searched_topics,
  searched_messages: before.searched_messages + page.searched_messages,
  searched_bytes: before.searched_bytes + page.searched_bytes,
  next_page_token: page.next_page_token,
});

/** Runs the search that the component was mounted with. */
export function useSearch(path: string, conditions: object): Search & { resume: () => void; stop: () => void } {
  const [state, setState] = useState<Search>({ busy: true });
  const [request] = useState(conditions);
  const running = useRef<AbortController>();

  async function run(found?: Matches): Promise<void> {
    const { signal } = (running.current = new AbortController());
    const left = { ...STEP };
    try {
      do {
        setState({ found, busy: true });
        const page = await post<Matches>(
          path,
          { ...request, messages_max: left.messages, page_token: found?.next_page_token },
          signal,
        );
        found = found ? added(found, page) : page;
        left.bytes -= page.searched_bytes;
        left.messages -= page.messages.length;
      } while (found.next_page_token && left.bytes > 0 && left.messages > 0);
      setState({ found });
    } catch (error) {
      setState({ found, failure: signal.aborted ? undefined : failure(error) });
    }
  }
  const stop = () => running.current?.abort();
  useEffect(() => (void run(), stop), []);
  return { ...state, resume: () => void run(state.found), stop };
}

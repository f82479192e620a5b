import { useRef, useState } from 'preact/hooks';
import { type Failure, failure } from '../api/failure';

/** An action that the user starts, one at a time. Its button stays enabled, since a disabled one loses the focus. */
export function useWork() {
  const [state, setState] = useState<{ busy?: boolean; failure?: Failure }>({});
  const running = useRef(false);
  async function run(work: () => Promise<unknown>) {
    if (running.current) return;
    running.current = true;
    setState({ busy: true });
    try {
      await work();
      setState({});
    } catch (error) {
      setState({ failure: failure(error) });
    }
    running.current = false;
  }
  return { ...state, run };
}

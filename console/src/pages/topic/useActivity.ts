import { withQuery } from '../../api/paths';
import { usePoll } from '../../api/poll';
import type { Activities } from '../../api/types';

/** The statistics of one topic, which also cover its unloaded segments. */
export function useActivity(topic: string | undefined) {
  const activity = usePoll<Activities>(topic && withQuery('/console/topics', { contains: topic }));
  return activity.data?.topics.find((one) => one.name === topic);
}

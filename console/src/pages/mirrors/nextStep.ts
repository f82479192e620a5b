// The step of docs/operate/mirrors.md or standby.md that a mirror has reached.
import { command } from '../../text/command';
import type { Mirror } from './api';

type Progress = Pick<Mirror, 'name' | 'state' | 'standby_topics' | 'problems' | 'topics' | 'groups'>;
type Step = { title: string; advice: string; command: string };

/** A promotion cannot be undone, so only its preview is offered. */
export function nextStep({ name, state, standby_topics, problems, topics, groups }: Progress, server?: string): Step {
  const diverged = topics.find((topic) => topic.state === 'MIRROR_STATE_DIVERGED');
  if (diverged)
    return {
      title: `Decide about the copy of ${diverged.name}`,
      advice: 'Delete the topic here to copy it anew. To keep the copy, run this with --force in place of --dry-run.',
      command: command('mirror promote', [name], { topics: diverged.name, 'dry-run': true }, server),
    };
  if (state === 'MIRROR_STATE_PROMOTED')
    return {
      title: 'Delete the mirror',
      advice:
        'Keep it for a day first: it reports messages that still arrive at the source. Its topics, grants and schemas stay.',
      command: command('mirror delete', [name], {}, server),
    };
  if (state !== 'MIRROR_STATE_COPYING' || standby_topics === 0 || problems.some((problem) => problem.blocking))
    return {
      title: 'Check the source',
      advice: 'This lists what cannot be copied. The mirror continues by itself once the cause is removed.',
      command: command('mirror check', [name], {}, server),
    };
  const waiting = groups.filter((group) => !group.released_at_ms);
  const group = waiting.find((group) => !group.active) ?? waiting[0];
  if (group)
    return {
      title: `Move the group ${group.name}`,
      advice:
        'Stop its consumers, run this, and start them with Geminga’s address. An application that also produces, such as Kafka Streams, moves with the promotion instead.',
      command: command('mirror release', [name, group.name], {}, server),
    };
  return {
    title: 'Move the producers',
    advice: 'Stop them, and preview the promotion. Then run it without --dry-run, and start them with Geminga’s address.',
    command: command('mirror promote', [name], { 'dry-run': true }, server),
  };
}

/** For a mirror between two clusters. A forced promotion and a fail-back are offered only as previews. */
export function nextStepOfPair({ name, state }: Pick<Mirror, 'name' | 'state'>, server?: string): Step {
  const step = (title: string, advice: string, verb: string, flags: Record<string, boolean> = {}) => ({
    title,
    advice,
    command: command(`mirror ${verb}`, [name], flags, server),
  });
  switch (state) {
    case 'MIRROR_STATE_COPYING':
      return step('Switch when you need to', 'This cluster is the standby. A switch makes it writable, without loss.', 'switch');
    case 'MIRROR_STATE_SWITCHING':
      return step('Wait for the switch', 'To give it up, repeat its command with --cancel, at the same cluster.', 'status');
    case 'MIRROR_STATE_FAILING':
      return step(
        'Promote only if the source is lost',
        'Otherwise remove the cause, and the mirror continues. This shows what a promotion may lose.',
        'promote',
        { force: true, 'dry-run': true },
      );
    case 'MIRROR_STATE_DIVERGED':
      return step(
        'Decide about the copy',
        'To keep it, run this without --dry-run. To copy anew, delete the mirror with its standby topics, and create it again.',
        'promote',
        { force: true, 'dry-run': true },
      );
    case 'MIRROR_STATE_FORCED':
      return step(
        'Keep clients away from the other cluster',
        'It may be writable until this one reaches it. Then fail back there.',
        'status',
      );
    case 'MIRROR_STATE_NEEDS_FAIL_BACK':
      return step(
        'Fail back',
        'Run this, and then again without --dry-run. It saves the messages that only this cluster has, and follows the other.',
        'failback',
        { 'dry-run': true },
      );
    case 'MIRROR_STATE_FAILING_BACK':
      return step('Wait for the fail-back', 'Afterwards this cluster is the standby.', 'status');
    default:
      return step(
        'Check the way back',
        'This cluster is writable. The other one shows the lag, and a switch is run there.',
        'check',
      );
  }
}

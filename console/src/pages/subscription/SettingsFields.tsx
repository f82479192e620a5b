import type { Queue, Settings, Subscription } from '../../api/types';
import { parseAmount } from '../../text/amounts';
import { deadLettersExpired, queueOf, rejectsWhenFull, withPosition, writeOptional } from '../../text/queue';
import { Field, type Form, options } from '../../ui/Field';

type Changeable = { settings: { lease_ms: number; retry: Partial<Settings['retry']> }; queue: Queue };

/** Reads the fields below, and sends them with `save`. `sub` is absent for a new subscription. */
export async function saveSettings(form: Form, sub: Subscription | undefined, save: (settings: Changeable) => Promise<unknown>) {
  const backoff_ms = parseAmount(form.text('backoff') || '0', 'time');
  const retry = {
    attempts_max: parseAmount(form.text('attempts') || '0', 'count'),
    backoff_ms,
    backoff_ms_max: sub?.settings?.retry && Math.max(backoff_ms, sub.settings.retry.backoff_ms_max),
  };
  const queue = queueOf(form.text);
  try {
    await save({ settings: { retry, lease_ms: parseAmount(form.text('lease') || '0', 'time') }, queue });
  } catch (error) {
    throw withPosition(error, queue.filter);
  }
}

/** The settings that can be changed after a subscription is created. */
export function SettingsFields({ sub }: { sub?: Subscription }) {
  const { settings, queue } = sub ?? {};
  const mayBe = (type: string) => !sub || settings?.type === `SUBSCRIPTION_TYPE_${type}`;
  // An explicit action keeps the subscription running without consumers, so an edit must not remove it.
  const drop = queue?.expired === 'EXPIRED_ACTION_DROP' ? 'DROP' : 'UNSPECIFIED';
  const time = (ms?: number) => writeOptional(ms || null, 'time');
  return (
    <>
      <Field label="Filter" hint="Such as subject MATCHES 'order.*.eu' AND amount > 100. Other messages are never delivered.">
        <textarea name="filter" rows={2} placeholder="all messages" defaultValue={queue?.filter} />
      </Field>
      <div class="fields">
        <Field label="Attempts" hint="After that, a message goes to the dead-letter queue." wide>
          <input
            name="attempts"
            placeholder="no limit"
            defaultValue={writeOptional(settings?.retry?.attempts_max || null, 'count')}
          />
        </Field>
        <Field label="Backoff" hint="Such as 1s; doubled each time." wide>
          <input name="backoff" placeholder="none" defaultValue={time(settings?.retry?.backoff_ms)} />
        </Field>
        <Field label="Lease" hint="The ack timeout of shared and key-shared subscriptions." wide>
          <input name="lease" placeholder="5m" defaultValue={time(settings?.lease_ms)} />
        </Field>
        {mayBe('SHARED') && (
          <Field label="Highest priority" hint="Up to 31; for shared subscriptions." wide>
            <input
              name="priority_max"
              placeholder="no priorities"
              defaultValue={writeOptional(queue?.priority_max || null, 'count')}
            />
          </Field>
        )}
        <Field label="TTL" hint="Such as 10m; older messages expire." wide>
          <input name="ttl" placeholder="none" defaultValue={writeOptional(queue?.ttl_ms, 'time')} />
        </Field>
        <Field label="Expired messages" hint="Also those that a length limit removes." wide>
          <select name="expired">
            {options({ [drop]: 'drop', DEAD_LETTER: 'dead-letter' }, deadLettersExpired(queue) ? 'DEAD_LETTER' : undefined)}
          </select>
        </Field>
        <Field label="Maximum messages" hint="Waiting in each segment." wide>
          <input
            name="backlog_max_messages"
            placeholder="no limit"
            defaultValue={writeOptional(queue?.backlog_max_messages, 'count')}
          />
        </Field>
        <Field label="Maximum bytes" hint="Such as 100MiB." wide>
          <input name="backlog_max_bytes" placeholder="no limit" defaultValue={writeOptional(queue?.backlog_max_bytes, 'size')} />
        </Field>
        <Field label="When full" hint="A refusal affects all subscriptions of the topic." wide>
          <select name="overflow">
            {options(
              { UNSPECIFIED: 'remove the oldest', REJECT: 'refuse producers' },
              rejectsWhenFull(queue) ? 'REJECT' : undefined,
            )}
          </select>
        </Field>
        <Field label="Delete when idle for" hint="Such as 1h without a consumer." wide>
          <input name="expires" placeholder="never" defaultValue={time(queue?.expires_ms)} />
        </Field>
        {(mayBe('FAILOVER') || mayBe('SHARED')) && (
          <Field label="Active consumer" hint="For failover and shared subscriptions." wide>
            <select name="keeps_active">
              {options({ false: 'as the type decides', true: 'only the longest connected' }, String(queue?.keeps_active))}
            </select>
          </Field>
        )}
      </div>
    </>
  );
}

import { useRef, useState } from 'preact/hooks';
import { Link } from 'wouter-preact';
import { post } from '../../api/call';
import { invalid } from '../../api/failure';
import { messagePath, topicPath } from '../../api/paths';
import type { Receipt, Whole } from '../../api/types';
import type { Rights } from '../../session/rights';
import { parseAmount, writeAmount } from '../../text/amounts';
import { toBase64 } from '../../text/body';
import { command, quoted } from '../../text/command';
import { optionalAmount } from '../../text/queue';
import { CopyAs } from '../../ui/Copy';
import { Field, type Form, read, submitted } from '../../ui/Field';
import { Problem } from '../../ui/Problem';
import { useWork } from '../../ui/work';
import { headersOf } from './draft';

// Far above what a broker takes; it only keeps the tab from reading a huge file into memory.
const FILE_MAX = 64 * 2 ** 20;

async function draft(form: Form): Promise<Whole> {
  const file = form.file('file');
  if (file && file.size > FILE_MAX) throw invalid(`${file.name} is too large for a message`, 'Choose a smaller file.');
  // A text as `value` is stored as that text, also if it is JSON.
  const value = file ? { value_base64: toBase64(new Uint8Array(await file.arrayBuffer())) } : { value: form.text('value') };
  return {
    key: form.text('key') || undefined,
    ...value,
    ...headersOf(form.text('headers')),
    subject: form.text('subject') || undefined,
    priority: optionalAmount(form.text('priority'), 'count') ?? undefined,
    ttl_ms: optionalAmount(form.text('ttl'), 'time') ?? undefined,
  };
}
const delayOf = (form: Form) => parseAmount(form.text('delay') || '0', 'time');

export function Publish({ topic, rights }: { topic: string; rights: Rights }) {
  const work = useWork();
  const element = useRef<HTMLFormElement>(null);
  const [receipt, setReceipt] = useState<Receipt>();
  async function publish(form: Form) {
    setReceipt(undefined);
    const deliver_at_ms = delayOf(form) ? Date.now() + delayOf(form) : undefined;
    const { messages } = await post<{ messages: Receipt[] }>(`${topicPath(topic)}/messages`, {
      ...(await draft(form)),
      deliver_at_ms,
    });
    setReceipt(messages[0]);
  }
  async function commands() {
    const form = read(element.current!);
    const produce = command('produce', [topic], { ndjson: true, delay: delayOf(form) > 0 && writeAmount(delayOf(form), 'time') });
    return { 'Publish this message': `printf '%s\\n' ${quoted(JSON.stringify(await draft(form)))} | ${produce}` };
  }
  const id = receipt && `${receipt.segment}:${receipt.offset}`;
  return (
    <form ref={element} class="card stack publish" onSubmit={submitted((form) => work.run(() => publish(form)))}>
      <Field label="Value" hint="Stored as typed, in UTF-8.">
        <textarea name="value" rows={9} />
      </Field>
      <Field label="Or a file" hint="The file’s contents become the value.">
        <input name="file" type="file" />
      </Field>
      <div class="fields">
        <Field label="Key" hint="Messages with the same key stay in order." wide>
          <input name="key" />
        </Field>
        <Field label="Delay" hint="Such as 30s; for shared and key-shared subscriptions." wide>
          <input name="delay" />
        </Field>
      </div>
      <div class="fields">
        <Field label="Subject" hint="Such as order.paid.eu; filters match it." wide>
          <input name="subject" />
        </Field>
        <Field label="Priority" hint="0 to 31; for shared subscriptions with priorities." wide>
          <input name="priority" />
        </Field>
        <Field label="TTL" hint="Such as 10m; it is not delivered after that." wide>
          <input name="ttl" />
        </Field>
      </div>
      <Field label="Headers" hint="One per line, as NAME: VALUE.">
        <textarea name="headers" rows={3} />
      </Field>
      <Problem failure={work.failure} />
      <div class="actions">
        <button class="primary" aria-busy={work.busy}>
          Publish
        </button>
        <CopyAs of={commands} />
        <p aria-live="polite">
          {receipt && (
            <>
              Stored as{' '}
              {rights.may('consume') ? <Link href={messagePath(topic, receipt.segment, receipt.offset)}>{id}</Link> : id}.
            </>
          )}
        </p>
      </div>
    </form>
  );
}

import { useMemo, useState } from 'preact/hooks';
import { Link } from 'wouter-preact';
import { call, post } from '../../api/call';
import { Failure } from '../../api/failure';
import { messagePath, namespaceOf, schemasPage, topicPath, withQuery } from '../../api/paths';
import { useAsk } from '../../api/poll';
import type { Decoded, Receipt, Searched, Whole } from '../../api/types';
import type { Rights } from '../../session/rights';
import { asText, decodedInLine, fromBase64, hexDump, indented, inLine, visible } from '../../text/body';
import { command } from '../../text/command';
import { bytes, segmentName, span } from '../../text/format';
import { Change } from '../../ui/Change';
import { CopyAs } from '../../ui/Copy';
import { Facts, Time } from '../../ui/stats';
import { Section } from '../../ui/Page';
import { Problem, Shown } from '../../ui/Problem';
import { useWork } from '../../ui/work';
import { History } from './History';
import type { Message } from './reader';

const SHOWN_MAX = 65_536;

/** A read from an offset that is gone gives the next message that is there. */
function exactly<T extends { offset?: number }>(messages: T[], segment: number, offset: number): T {
  if (messages[0]?.offset === offset) return messages[0];
  throw new Failure(
    'NOT_FOUND',
    `the topic has no message ${segment}:${offset}`,
    'It may have been trimmed; see the topic’s policies.',
    404,
  );
}

async function whole(topic: string, { segment, offset }: Message): Promise<Whole> {
  const { messages } = await call<{ messages: Whole[] }>(
    'GET',
    withQuery(`${topicPath(topic)}/messages`, { segment, offset, messages_max: 1 }),
    { slow: true },
  );
  // Its JSON is not a part of the message, and parsing it has rounded its large numbers.
  return { ...exactly(messages, segment, offset), decoded: undefined };
}

function save(name: string, content: BlobPart) {
  // Never a type that a browser would show: the bytes are untrusted.
  const href = URL.createObjectURL(new Blob([content], { type: 'application/octet-stream' }));
  Object.assign(document.createElement('a'), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

export function MessagePage({
  topic,
  segment,
  offset,
  rights,
}: {
  topic: string;
  segment: number;
  offset: number;
  rights: Rights;
}) {
  async function ask(signal: AbortSignal) {
    const { messages } = await post<Searched>(
      `${topicPath(topic)}/search`,
      { segment, from: { offset }, messages_max: 1, shown_bytes_max: SHOWN_MAX },
      signal,
    );
    return { ...exactly(messages, segment, offset), segment };
  }
  const message = useAsk(`${segment}:${offset}`, ask, { everyMs: 0 });
  return (
    <>
      <Section
        title={`Message ${segmentName(segment)}:${offset}`}
        actions={<Link href={withQuery(`${topicPath(topic)}/messages`, { from: offset, segment })}>Browse from here</Link>}
      >
        <Shown of={message}>
          {(message) => (
            <div class="messages">
              <MessageDetail topic={topic} message={message} rights={rights} />
            </div>
          )}
        </Shown>
      </Section>
      {message.data && <History topic={topic} segment={segment} offset={offset} />}
    </>
  );
}

export function MessageDetail({
  topic,
  message,
  rights,
  linked,
}: {
  topic: string;
  message: Message;
  rights: Rights;
  linked?: boolean;
}) {
  const { segment, offset, key, cut, headers, decoded_key, decoded_value } = message;
  const subject = headers.find(({ name }) => name === 'geminga-subject');
  const work = useWork();
  const file = `${topic.split('/')[2]}-${segment}-${offset}`;
  const schema = (of?: Decoded) =>
    of && <Link href={schemasPage(namespaceOf(topic), { id: of.schema_id })}>{`${of.type_name}, id ${of.schema_id}`}</Link>;
  async function download() {
    const { value, value_base64 } = await whole(topic, message);
    save(`${file}.${value_base64 ? 'bin' : 'txt'}`, value_base64 ? fromBase64(value_base64) : (value ?? ''));
  }
  async function publishAgain() {
    const { messages } = await post<{ messages: Receipt[] }>(`${topicPath(topic)}/messages`, await whole(topic, message));
    return `Published as ${messages[0]?.segment}:${messages[0]?.offset}.`;
  }
  return (
    <div class="detail">
      <div class="stack">
        <Facts
          of={{
            Key: key === undefined ? <em class="quiet">none</em> : <code>{decodedInLine(key, decoded_key, cut)}</code>,
            Subject: subject && <code>{inLine(subject.value, cut)}</code>,
            'Key schema': schema(decoded_key),
            Schema: schema(decoded_value),
            Published: <Time ms={message.publish_time_ms} />,
            'Event time': message.event_time_ms !== undefined && <Time ms={message.event_time_ms} />,
            'Delivery time': message.deliver_at_ms !== undefined && <Time ms={message.deliver_at_ms} />,
            Priority: !!message.priority && message.priority,
            TTL: message.ttl_ms !== undefined && span(message.ttl_ms),
            Producer: <code>{message.producer_name}</code>,
            Headers: headers.length > 0 && (
              <ul class="headers">
                {headers.map(({ name, value }) => (
                  <li>
                    <code class="quiet">{visible(name)}:</code> <code>{inLine(value, cut)}</code>
                  </li>
                ))}
              </ul>
            ),
          }}
        />
        <div class="actions">
          <button class="small" onClick={() => work.run(download)}>
            Download value
          </button>
          <button
            class="small"
            onClick={() => work.run(async () => save(`${file}.json`, `${JSON.stringify(await whole(topic, message))}\n`))}
          >
            Download as JSON
          </button>
          {rights.mayChange('publish') && !message.undecodable && (
            <Change label="Publish again" title={`Publish again: ${segment}:${offset}`} small run={publishAgain}>
              <p>
                A copy with the same key, headers and whole value goes to <code>{topic}</code>, and to each of its subscriptions.
              </p>
            </Change>
          )}
          <CopyAs
            small
            of={() => ({
              'Print it': command('topic peek', [topic], {
                segment,
                from: offset,
                count: 1,
                output: 'json',
                decode: !!decoded_value,
              }),
            })}
          />
          {linked && <Link href={messagePath(topic, segment, offset)}>State in each subscription</Link>}
        </div>
        <Problem failure={work.failure} />
      </div>
      <Value message={message} />
    </div>
  );
}

function Value({ message }: { message: Message }) {
  const { value, value_bytes, cut, undecodable, decoded_value, json_bytes = 0 } = message;
  const [chosen, choose] = useState<string>();
  const content = useMemo(() => fromBase64(value ?? ''), [value]);
  const short = content.length < value_bytes;
  const json = decoded_value?.json ?? '';
  const jsonBytes = useMemo(() => new TextEncoder().encode(json).length, [json]);
  const offered = useMemo(() => {
    const text = asText(content, short);
    const views = json
      ? { JSON: indented(json, jsonBytes < json_bytes) ?? json, Hex: hexDump(content) }
      : { JSON: text && indented(text, short), Text: text, Hex: hexDump(content) };
    return Object.entries(views).flatMap(([name, shown]) => (shown === undefined ? [] : [[name, visible(shown)] as const]));
  }, [content, json]);
  const [view, shown] = offered.find(([name]) => name === chosen) ?? offered[0]!;
  return (
    <div class="stack">
      {undecodable && <p class="callout warn">This message cannot be decoded: {undecodable}</p>}
      {decoded_value?.error && <p class="callout warn">The value does not match its schema: {visible(decoded_value.error)}</p>}
      {content.length === 0 && !json ? (
        <p class="quiet">The value is {value === undefined ? 'null' : 'empty'}.</p>
      ) : (
        <>
          <div class="choice" role="group" aria-label="Show the value as">
            {offered.map(([name]) => (
              <button aria-pressed={name === view} onClick={() => choose(name)}>
                {name}
              </button>
            ))}
          </div>
          <pre class={view === 'Hex' ? 'value hex' : 'value'} role="group" aria-label="Value" tabIndex={0}>
            {shown}
          </pre>
        </>
      )}
      {view === 'JSON' && jsonBytes < json_bytes && (
        <p class="quiet">{`Showing the first ${bytes(jsonBytes)} of ${bytes(json_bytes)} of JSON.`}</p>
      )}
      {cut && (
        <p class="quiet">
          {short
            ? `Truncated: showing the first ${bytes(content.length)} of ${bytes(value_bytes)}.`
            : 'The key or headers are truncated.'}{' '}
          The download contains all of it.
        </p>
      )}
    </div>
  );
}

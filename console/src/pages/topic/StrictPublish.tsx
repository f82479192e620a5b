import { call } from '../../api/call';
import { topicPath } from '../../api/paths';
import type { Topic } from '../../api/types';
import type { Rights } from '../../session/rights';
import { Change } from '../../ui/Change';
import { Section } from '../../ui/Page';

const meaning = (isStrict: boolean) =>
  `rules for keys, sizes, timestamps and tombstones bind ${isStrict ? 'the publishers of every protocol' : 'only Kafka producers'}.`;

export function StrictPublish({ topic, rights }: { topic: Topic; rights: Rights }) {
  const isStrict = !!topic.strict_publish;
  const next = isStrict ? 'off' : 'on';
  async function toggle() {
    await call('PATCH', topicPath(topic.name), { body: { strict_publish: !isStrict } });
    return `Turned strict publishing ${next}.`;
  }
  const change = (
    <Change label={`Turn ${next}`} title={`Turn ${next} strict publishing`} small run={toggle}>
      <p>Afterwards, the topic’s {meaning(!isStrict)}</p>
      {!isStrict && <p>If the topic is compacted, first make its producers delete with null, and compact it.</p>}
    </Change>
  );
  return (
    <Section title="Strict publishing" actions={rights.mayChange('configure') && change}>
      <p>
        {isStrict ? 'On' : 'Off'}: the topic’s {meaning(isStrict)}
      </p>
    </Section>
  );
}

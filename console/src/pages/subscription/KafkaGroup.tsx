import type { KafkaGroup, Subscription } from '../../api/types';
import { count } from '../../text/format';
import { Badge, Facts } from '../../ui/stats';
import { Pager } from '../../ui/lists';
import { useQuery } from '../../ui/query';
import { Table } from '../../ui/Table';
import { ConsumerLink } from '../clients/links';

const SIZE = 50;

/** The state of the Kafka group that uses a subscription, and its members on this topic. */
export function KafkaGroupPart({ sub, group }: { sub: Subscription; group: KafkaGroup }) {
  const at = useQuery().number('at');
  const { state, members, member_count } = group;
  const empty = state === 'Empty';
  return (
    <>
      <div class="card">
        <Facts
          of={{
            State: <Badge tone={empty ? undefined : state === 'Stable' ? 'good' : 'warn'}>{state}</Badge>,
            Members: count(member_count) + (members.length < member_count ? `, ${count(members.length)} of them listed` : ''),
            Protocol: !empty && group.protocol,
            Assignor: group.assignor || undefined,
            Generation: !empty && String(group.generation),
          }}
        />
      </div>
      <Table
        label="Members"
        rows={members.slice(at, at + SIZE)}
        id={(m) => m.id}
        empty="No member has joined. Consumers that assign partitions themselves are not members."
        columns={[
          { title: 'Client', look: 'words', cell: (m) => m.client_id },
          { title: 'Host', cell: (m) => m.host },
          { title: 'Partitions', look: 'words', cell: (m) => m.segments.join(', ') || 'none' },
          members.some((m) => m.instance_id) && { title: 'Instance', look: 'minor words', cell: (m) => m.instance_id },
          { title: 'Member', look: 'least words', cell: (m) => <ConsumerLink of={sub} name={m.id} /> },
        ]}
      />
      <Pager total={members.length} size={SIZE} />
    </>
  );
}

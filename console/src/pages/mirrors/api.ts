type PairState = 'WRITABLE' | 'SWITCHING' | 'FORCED' | 'NEEDS_FAIL_BACK' | 'FAILING_BACK';
export type MirrorState = `MIRROR_STATE_${'COPYING' | 'FAILING' | 'DIVERGED' | 'PROMOTED' | PairState}`;
export type MirrorTopic = {
  name: string;
  state: MirrorState;
  error: string;
  /** An end is absent if its side did not answer. */
  partitions: { end?: number; source_end?: number }[];
  lag_offsets: number;
};
export type MirrorGroup = { name: string; released_at_ms: number; active: boolean };
export type MirrorProblem = { kind: string; name: string; message: string; blocking: boolean };
type KafkaSource = {
  bootstrap_servers: string[];
  namespace: string;
  topics: string[];
  exclude_topics: string[];
  tls: boolean;
  sasl_mechanism: string;
  schema_registry_url: string;
};
type GemingaSource = { urls: string[]; namespaces: string[]; hold_ms?: number };
export type TailTopic = { topic: string; saved_in: string; messages: number; republished: number };
export type Mirror = {
  name: string;
  spec: { kafka?: KafkaSource; geminga?: GemingaSource; bytes_per_second: number };
  state: MirrorState;
  error: string;
  waiting_for: string;
  created_at_ms: number;
  lag_ms: number;
  lag_offsets: number;
  standby_topics: number;
  promoted_topics: number;
  problems: MirrorProblem[];
  topics: MirrorTopic[];
  groups: MirrorGroup[];
};

// The answers of the REST API, with the names of the .proto files. Only what the console reads is here.

export type Action =
  'lookup' | 'list' | 'describe' | 'publish' | 'consume' | 'subscribe' | 'create' | 'delete' | 'configure' | 'operate' | 'grant';
export type Actions = { actions: Action[]; read_only: boolean };
export type Mode = 'open' | 'observe' | 'on';
export type Issuer = { name: string; url: string; client_id: string; scopes: string[]; params: [string, string][] };
export type Config = { mode: Mode; issuers: Issuer[] };
export type Grant = { principal: string; role: string; scope: string };
export type Me = { principal: string; groups: string[]; expires_at_ms: number; mode: Mode; grants: Grant[]; problem: string };
export type Token = { hash: string; created_at_ms: number; expires_at_ms: number };
export type Credential = { id: string; kind: string; created_at_ms: number };
/** An older broker sends none of the optional fields. */
export type Principal = {
  name: string;
  disabled: boolean;
  tokens_after_ms: number;
  tokens: Token[];
  credentials?: Credential[];
  home_namespace?: string;
  login_name?: string;
};

/** Statistics cover the reported segments. A broker without that field reports only the loaded ones. */
export type SegmentCounts = { segments: number; segments_loaded: number; segments_reported?: number };
export type TopicActivity = SegmentCounts & {
  name: string;
  subscriptions: number;
  published_messages_per_s: number;
  published_bytes_per_s: number;
  settled_messages_per_s: number;
  backlog_messages: number;
  stored_messages: number;
  stored_bytes: number;
};
export type Activities = { topics: TopicActivity[]; total: number; sum?: TopicActivity; silent_brokers: string[] };
export type Lag = { messages: number; bytes: number; age_ms: number; delayed_messages?: number };
export type SubscriptionLag = SegmentCounts & {
  topic: string;
  name: string;
  type: string;
  lag?: Lag;
  settled_messages_per_s: number;
  consumers: number;
  dead_letters?: number;
  dead_letter_topic: string;
  course: { lag?: Lag }[];
  kafka_group: boolean;
  stuck?: Stuck;
};
export type Lags = {
  subscriptions: SubscriptionLag[];
  total: number;
  silent_brokers: string[];
  course_from_ms: number;
  course_step_ms: number;
};

export type TenantMemory = { tenant: string; broker: string; bytes: number; parts: { kind: string; bytes: number }[] };
export type BrokerMemory = { id: string; limit_bytes: number; resident_bytes?: number; charged_bytes: number };
export type MemoryUsage = { tenants: TenantMemory[]; total: number; brokers: BrokerMemory[]; silent_brokers: string[] };

export type SegmentState = {
  segment: number;
  loaded: boolean;
  summarized?: boolean;
  first_offset: number;
  next_offset: number;
  stable_offset?: number;
  stored_bytes: number;
  ledgers: number;
  compacted_to: number;
};
export type Topic = {
  name: string;
  created_at_ms: number;
  segments: SegmentState[];
  layout?: { partitioner: string };
  strict_publish?: boolean;
  scheduled_messages?: number;
  standby_mirror?: string;
  standby_namespace?: boolean;
};
export type SegmentPlace = { segment: number; bundle: number; broker: string; address: string; placed: string };
export type SegmentTier = {
  segment: number;
  ledgers: number;
  ledgers_uploading: number;
  ledgers_uploaded: number;
  ledgers_object_only: number;
  bytes_bookies: number;
  bytes_staged: number;
  bytes_objects: number;
  last_error: string;
};
export type PolicyValues = Record<string, number | string | undefined>;
export type Policies = { own?: PolicyValues; effective?: PolicyValues; sources: Record<string, string> };

export type TopicRetention = {
  topic: string;
  stored_messages: number;
  stored_bytes: number;
  kept_by: string[];
  deleted_messages: number;
  deleted_bytes: number;
  unacknowledged_messages: number;
  keeps_latest_values: boolean;
  notes: { text: string; command: string }[];
  problem: string;
};

export type Settings = {
  type: string;
  lease_ms: number;
  retry?: { attempts_max: number; backoff_ms: number; backoff_ms_max: number; dead_letter_topic: string };
};
export type Queue = {
  filter: string;
  priority_max: number;
  ttl_ms?: number | null;
  expired: string;
  backlog_max_messages?: number | null;
  backlog_max_bytes?: number | null;
  overflow: string;
  expires_ms: number;
  keeps_active: boolean;
};
export type Cursor = { segment: number; mark_delete_next: number; backlog_messages: number; holes: number; dead_letters: number };
export type Subscription = {
  topic: string;
  name: string;
  created_at_ms: number;
  start: string;
  cursors: Cursor[];
  settings?: Settings;
  queue?: Queue;
  kafka_group?: KafkaGroup;
};
export type KafkaMember = { id: string; instance_id: string; client_id: string; host: string; segments: number[] };
export type KafkaGroup = {
  state: string;
  protocol: string;
  assignor: string;
  generation: number;
  member_count: number;
  members: KafkaMember[];
};
export type Held = {
  by: string;
  messages: number;
  first_offset: number;
  consumer: string;
  until_ms: number;
  blocker?: { segment: number; offset: number };
  txn: string;
  principal: string;
  attempts: number;
  last_error: string;
  held_ms?: number;
  last_consumer?: string;
};
export type Stuck = {
  segment: number;
  offset: number;
  cause: string;
  /** In Base64. It and the error are only for a user who may consume. */
  key?: string;
  attempts: number;
  last_error: string;
  consumer: string;
  held_ms: number;
  stuck_ms: number;
  messages_behind: number;
  summary: string;
  advice: string;
};
export type Consumer = {
  name: string;
  active: boolean;
  connected: boolean;
  credit_messages: number;
  held_messages: number;
  stalled_ms?: number;
};
export type Explained = {
  segment: number;
  broker: string;
  mark_delete_next: number;
  next_offset: number;
  stable_offset?: number;
  held: Held[];
  consumers: Consumer[];
  summary: string;
  advice?: string;
  stuck?: Stuck;
  evicted: number;
  filtered: number;
  expired: number;
  overflowed: number;
};
export type Delayed = { offset: number; due_ms: number; attempt: number };
export type DeadLetter = {
  segment: number;
  message: Found;
  topic: string;
  subscription: string;
  origin: string;
  attempts: number;
  reason: string;
  foreign: boolean;
};
export type DeadLetters = { letters: DeadLetter[]; next_page_token: string };
/** The answer to one call of a replay or a discard. */
export type TakenOff = { replayed?: number; passed_over?: number; discarded?: number; left: number; next_page_token: string };
export type ReadFrom =
  { offset: number } | { time_ms: number } | { at: 'SUBSCRIPTION_START_EARLIEST' | 'SUBSCRIPTION_START_LATEST' };
export type SeekEffect = {
  segment: number;
  from_offset: number;
  to_offset: number;
  skipped_messages: number;
  repeated_messages: number;
  backlog_messages_after: number;
};

/** Bytes are base64. */
export type Found = {
  offset: number;
  publish_time_ms: number;
  producer_name: string;
  event_time_ms?: number;
  key?: string;
  value?: string;
  headers: { name: string; value: string }[];
  value_bytes: number;
  cut: boolean;
  undecodable: string;
  decoded_key?: Decoded;
  decoded_value?: Decoded;
  json_bytes?: number;
  deliver_at_ms?: number;
  priority?: number;
  ttl_ms?: number;
};
/** Without `json`, `error` says why the bytes do not match the schema. */
export type Decoded = { schema_id: number; type_name: string; json: string; error: string };
export type Searched = {
  messages: Found[];
  go_on_offset: number;
  first_offset: number;
  next_offset: number;
  searched_messages: number;
  searched_bytes: number;
};
/** A whole message, as it is peeked and published. */
export type Whole = {
  offset?: number;
  key?: string;
  value?: string | null;
  value_base64?: string;
  headers?: Record<string, string>;
  more_headers?: { name: string; value: string }[];
  deliver_at_ms?: number;
  subject?: string;
  priority?: number;
  ttl_ms?: number;
  decoded?: unknown;
};
export type Receipt = { segment: number; offset: number };

export type SchemaReference = { name: string; subject: string; version: number };
export type RegisteredSchema = {
  id: number;
  guid: string;
  type_name: string;
  schema?: { text: string; references: SchemaReference[] };
};
export type SchemaVersion = {
  subject: string;
  version: number;
  registered: RegisteredSchema;
  deleted: boolean;
  created_at_ms: number;
};
export type SchemaVersions = { versions: SchemaVersion[]; next_page_token: string };
export type SchemaSettings = { compatibility: string; mode: string; lenient?: boolean; restricted?: boolean };

export type Transaction = {
  txn: string;
  namespace: string;
  transactional_id: string;
  principal: string;
  state: string;
  abort_reason: string;
  begun_at_ms: number;
  deadline_ms: number;
  participants: { topic: string; segment: number; confirmed: boolean }[];
};

export type Cluster = {
  id: string;
  feature_level: number;
  brokers: number;
  bookies: number;
  bookies_writable: number;
  ledgers_under_replicated: number;
  metadata_bytes: number;
  metadata_quota_bytes: number;
  advice: string[];
  backup_at_ms: number;
  /** Absent in the answer of an older broker. */
  balance?: Balance;
};
export type Balance = {
  state: string;
  brokers: { broker: string; cores: number }[];
  moves: { bundle: number; topic: string; source: string; target: string; cores: number; reason: string }[];
  is_applied: boolean;
  hot_segments: { topic: string; segment: number; broker: string; cores: number }[];
};
export type Broker = { id: string; address: string; bundles: number; draining: boolean; started_at_ms: number; version: string };
export type Bookie = {
  id: string;
  incarnation: number;
  address: string;
  zone: string;
  registered: boolean;
  writable: boolean;
  draining: boolean;
  limbo: boolean;
  lost: boolean;
  disk_stalled?: boolean;
  disk_free_bytes: number;
  disk_total_bytes: number;
  version: string;
  drain?: { bytes_total: number; bytes_left: number; ledgers_left: number; blocked: string; proven: boolean };
};
export type Fragment = { first_entry: number; slots: { incarnation: number; bookie: string }[] };
export type Ledger = {
  id: number;
  state: string;
  ensemble_size: number;
  write_quorum: number;
  ack_quorum: number;
  last_entry?: number;
  length_bytes: number;
  topic_id: number;
  segment: number;
  epoch: number;
  under_replicated: boolean;
  fragments: Fragment[];
};

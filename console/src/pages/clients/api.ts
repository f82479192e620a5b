import { withQuery } from '../../api/paths';

export type Activity = {
  is_producer: boolean;
  topic: string;
  subscription: string;
  consumer: string;
  messages: number;
  messages_per_s: number;
  bytes_per_s: number;
};
export type Client = {
  id: string;
  broker: string;
  protocol: string;
  address: string;
  principal: string;
  library: string;
  name: string;
  since_ms: number;
  tenant: string;
  activities: Activity[];
  activity_count: number;
  published_messages_per_s: number;
  published_bytes_per_s: number;
  delivered_messages_per_s: number;
  delivered_bytes_per_s: number;
};
export type ClientList = { clients: Client[]; total: number; next_page_token: string; silent_brokers: string[] };

const PROTOCOLS: Record<string, string> = {
  grpc: 'gRPC',
  rest: 'REST',
  kafka: 'Kafka',
  pulsar: 'Pulsar',
  amqp: 'AMQP',
  rocketmq: 'RocketMQ',
};
export const protocolOf = (client: Client): string => PROTOCOLS[client.protocol] ?? client.protocol;

/** The page with the clients of a subscription, or of one of its consumers. */
export const clientsPage = (topic: string, subscription: string, consumer?: string): string =>
  withQuery('/clients', { topic, subscription, consumer });
